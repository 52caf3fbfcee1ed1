//! The pages, the usage and the pin rate of tenants, next to those of an admin. One peer with the embedded node holds
//! all pins, whose content is inline in their CIDs. Each request has its own connection.

use super::{Contestant, Figure, Peer, TRACK_MAX, free_port, multiaddr};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::io::{BufWriter, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// Default number of pins.
pub(super) const PINS: u64 = 1_000_000;

/// A small run has fewer, so that each has a full page.
const TENANTS: u64 = 1_000;
const PAGE: u64 = 50;

/// The login `admin:bench`.
const PASSWORD: &str = "Basic YWRtaW46YmVuY2g=";

/// How often a request is timed, each time as another tenant. Slow ones are repeated only for `TIMED_FOR`.
const ROUNDS: usize = 21;
const TIMED_FOR: Duration = Duration::from_secs(5);

/// The pin rate is that of so many clients, with so many pins each.
const CLIENTS: u64 = 32;
const PINS_OF_A_CLIENT: u64 = 200;

pub(super) fn measure(contestant: &Contestant, pins: u64) -> Result<Vec<Figure>> {
    ensure!(pins >= PAGE, "--pins {pins}: the part tenants needs at least {PAGE}");
    let (tenants, mut figures) = (TENANTS.min(pins / PAGE), Vec::new());
    let mut note = |work: &str, text: String| figures.push(Figure::noted(work, text));
    let (mut peer, pinning) = (Peer::init_embedded(contestant)?, format!("127.0.0.1:{}", free_port()?));
    peer.variables.push(("CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS", multiaddr(&pinning).leak()));

    let begun = Instant::now();
    import(&peer, pins, tenants)?;
    peer.start()?;
    while !peer.get("/state/indexes")?.contains("ready") || peer.get("/usage").is_err() {
        ensure!(begun.elapsed() < TRACK_MAX, "the pins were not indexed and counted in time");
        std::thread::sleep(Duration::from_millis(200));
    }
    note(
        &format!("{pins} pins of {tenants} tenants: imported, indexed and counted"),
        format!("{:.1?}", begun.elapsed()),
    );
    peer.wait_until_tracked()?;
    note("the same until all are pinned", format!("{:.1?}, {}", begun.elapsed(), peer.resident()?));

    let (rest, begun) = (&peer.api, Instant::now());
    let admin = [add_user(rest, "", "admin", r#"{"role":"admin","password":"bench"}"#)?];
    let quotas = r#"{"quota_bytes":1000000000000,"quota_pins":1000000000}"#;
    let logins: Vec<_> =
        (0..tenants).map(|at| add_user(rest, PASSWORD, &format!("t{at}"), quotas)).collect::<Result<_>>()?;
    note("adding the tenants, with a token each", format!("{:.1?}, {}", begun.elapsed(), peer.resident()?));
    check_usage(rest, pins)?;

    // Each with the number of results for a tenant.
    let requests = [
        (rest, "/allocations?sort=newest&limit=50", PAGE),
        (rest, "/allocations?sort=newest&limit=50&name=file-7.txt", 1),
        (rest, "/allocations?sort=newest&limit=50&name=E-7.&match=ipartial", 1),
        (rest, "/pins?sort=newest&limit=50", PAGE),
        (rest, "/pins?sort=newest&limit=50&status=pinned", PAGE),
        (rest, "/usage", 1),
        (&pinning, "/pins", 10),
        (&pinning, "/pins?status=pinned", 10),
    ];
    let mut turns = logins.iter().cycle();
    for (api, path, expected) in requests {
        let own = time(api, path, &mut turns, Some(expected))?;
        let all = time(api, path, admin.iter().cycle(), None)?;
        let name = if api == rest { "REST" } else { "Pinning Service API" };
        note(&format!("{name}: GET {path}"), format!("tenant: {own}; admin: {all}"));
    }

    note("memory after these requests", peer.resident()?);

    let added = CLIENTS * PINS_OF_A_CLIENT;
    note(&format!("POST /pins, {CLIENTS} clients, tenants with quotas"), pin_rate(rest, &logins, pins)?);
    note("the same as the admin", pin_rate(rest, &admin, pins + added)?);
    check_usage(rest, pins + added)?;
    note("memory after that", peer.resident()?);
    Ok(figures)
}

/// Eight inline bytes. The odd factor spreads the CIDs as a hash would.
fn cid(number: u64) -> String {
    format!("f01550008{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// The tenants take turns, ten times a second, and use the same names. Sizes are known, as after uploads.
fn import(peer: &Peer, pins: u64, tenants: u64) -> Result<()> {
    let path = peer.folder.path().join("export.ndjson");
    let mut file = BufWriter::new(std::fs::File::create(&path)?);
    for number in 0..pins {
        let (cid, tenant, round, secs) = (cid(number), number % tenants, number / tenants, number / 10);
        let clock = format!("{:02}:{:02}:{:02}.{}", secs / 3_600 % 24, secs / 60 % 60, secs % 60, number % 10);
        let own = format!(r#""name":"file-{round}.txt","timestamp":"2024-01-{:02}T{clock}Z""#, 1 + secs / 86_400 % 31);
        let terms = r#""type":"pin","max_depth":-1,"replication_factor_min":-1,"replication_factor_max":-1"#;
        let pin = format!(r#""cid":"{cid}",{own},{terms},"shard_size":8"#);
        writeln!(file, r#"{{{pin},"requests":[{{"owner":"user:t{tenant}","pin":{{{pin}}}}}]}}"#)?;
    }
    file.flush()?;
    peer.run(&["state", "import", "--force", &path.display().to_string()])?;
    Ok(std::fs::remove_file(path)?)
}

/// Returns a login with a token of the new user.
fn add_user(api: &str, login: &str, name: &str, fields: &str) -> Result<String> {
    request(api, login, &format!("POST /users/{name}"), fields)?;
    let created: Value = request(api, PASSWORD, &format!("POST /tokens?user={name}"), "")?.parse()?;
    Ok(format!("Bearer {}", created["token"].as_str().context("the response has no token")?))
}

fn check_usage(api: &str, pins: u64) -> Result<()> {
    let users: Vec<Value> = serde_json::from_str(&request(api, PASSWORD, "GET /usage", "")?)?;
    let counted: u64 = users.iter().filter_map(|user| user["pins"].as_u64()).sum();
    ensure!(counted == pins, "the usage has {counted} pins instead of {pins}");
    Ok(())
}

fn time<'a>(api: &str, path: &str, logins: impl Iterator<Item = &'a String>, expected: Option<u64>) -> Result<String> {
    let (begun, mut times, mut results) = (Instant::now(), Vec::new(), 0);
    for login in logins.take(ROUNDS).take_while(|_| begun.elapsed() < TIMED_FOR) {
        let asked = Instant::now();
        let body = request(api, login, &format!("GET {path}"), "")?;
        times.push(asked.elapsed().as_secs_f64() * 1_000.0);
        results = body.matches(if path == "/usage" { "\"user\":" } else { "\"cid\":" }).count() as u64;
        ensure!(expected.is_none_or(|expected| results == expected), "GET {path} has {results} results: {body:.300}");
    }
    times.sort_by(f64::total_cmp);
    Ok(format!("{results} in {:.1} ms (slowest {:.1})", times[times.len() / 2], times[times.len() - 1]))
}

fn pin_rate(api: &str, logins: &[String], first: u64) -> Result<String> {
    let (begun, pins) = (Instant::now(), CLIENTS * PINS_OF_A_CLIENT);
    let run = |client: u64| {
        let mut own = (first..first + pins).zip(logins.iter().cycle()).filter(|(number, _)| number % CLIENTS == client);
        own.try_for_each(|(number, login)| request(api, login, &format!("POST /pins/{}", cid(number)), "").map(drop))
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || run(client))).collect();
        clients.into_iter().try_for_each(|client| client.join().ok().context("a client has panicked")?)
    })?;
    Ok(format!("{:.0}/s", pins as f64 / begun.elapsed().as_secs_f64()))
}

/// Returns the body of a successful response. With HTTP/1.0, it has no chunks.
fn request(api: &str, login: &str, line: &str, body: &str) -> Result<String> {
    let login = if login.is_empty() { String::new() } else { format!("Authorization: {login}\r\n") };
    let text = format!("{line} HTTP/1.0\r\nHost: {api}\r\n{login}Content-Length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(api)?;
    stream.write_all(text.as_bytes())?;
    let answer = std::io::read_to_string(stream)?;
    ensure!(answer.split(' ').nth(1).is_some_and(|code| code.starts_with('2')), "{line}: {answer}");
    Ok(answer.split_once("\r\n\r\n").context("the response has no end of headers")?.1.to_owned())
}
