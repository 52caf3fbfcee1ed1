//! Lists the pins of mock services, with the faults of real ones.

use super::*;
use cluster_types::Timestamp;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

const TOKEN: &str = "s3cret";

/// Starts a server that computes each response from the target of the request. Returns its URL and the requests.
fn serve(mut respond: impl FnMut(&str) -> String + Send + 'static) -> (String, Receiver<String>) {
    let (listener, (heard, requests)) = (TcpListener::bind("127.0.0.1:0").expect("a port"), channel());
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
            let response = respond(head.split(' ').nth(1).unwrap_or_default());
            let _nobody_asks = heard.send(head);
            let _the_client_may_be_gone = stream.write_all(response.as_bytes());
        }
    });
    (url, requests)
}

/// `head` is the status, and further headers.
fn response(head: &str, body: &Value) -> String {
    let body = body.to_string();
    format!("HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// A service that first gives these responses, and then has one pin.
fn serve_after(responses: Vec<String>) -> (String, Receiver<String>) {
    let (mut responses, service) = (responses.into_iter(), Service::with(vec![1]));
    serve(move |target| responses.next().unwrap_or_else(|| service.respond(target)))
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Quirk {
    None,
    Unsorted,
    IgnoresTimes,
    IncludesBefore,
    /// It compares milliseconds, but shows whole seconds.
    HidesFractions,
    CountsAll,
    CountsThePage,
}

/// A service with pages of 10. The name of a pin is its index.
struct Service {
    created_millis: Vec<i64>,
    quirk: Quirk,
}

impl Service {
    fn with(created_millis: Vec<i64>) -> Self {
        Self { created_millis, quirk: Quirk::None }
    }

    fn respond(&self, target: &str) -> String {
        let query: BTreeMap<_, _> = url::form_urlencoded::parse(target.split_once('?').unwrap().1.as_bytes()).collect();
        let time = |name| query.get(name).map(|time| time.parse::<Timestamp>().unwrap().unix_nanos() / 1_000_000);
        let before = time("before").map_or(i64::MAX, |time| time + i64::from(self.quirk == Quirk::IncludesBefore));
        let times = time("after").map_or(0, |time| time + 1)..before;
        let mut pins: Vec<(usize, i64)> = self.created_millis.iter().copied().enumerate().collect();
        pins.retain(|(_, created)| self.quirk == Quirk::IgnoresTimes || times.contains(created));
        pins.sort_by_key(
            |&(index, created)| if self.quirk == Quirk::Unsorted { index as i64 * 37 % 101 } else { -created },
        );
        let count = match self.quirk {
            Quirk::CountsAll => self.created_millis.len(),
            Quirk::CountsThePage => pins.len().min(10),
            _ => pins.len(),
        };
        let row = |&(index, created): &(usize, i64)| {
            let hidden = if self.quirk == Quirk::HidesFractions { created % 1_000 } else { 0 };
            let created = Timestamp::from_unix_nanos((created - hidden) * 1_000_000);
            json!({"requestid": index, "created": created, "pin": {"cid": "bafkqaaa", "name": index.to_string()}})
        };
        response("200 OK", &json!({"count": count, "results": pins.iter().take(10).map(row).collect::<Vec<_>>()}))
    }

    /// The sorted indexes of the listed pins, and the number of missing ones.
    async fn list(self) -> (Vec<usize>, u64) {
        list(&serve(move |target| self.respond(target)).0, |_, _| {}).await.expect("listed")
    }
}

async fn list(url: &str, on_retry: impl Fn(&str, Duration)) -> Result<(Vec<usize>, u64), ServiceError> {
    let (mut listing, mut indexes) = (Listing::new(url, Some(TOKEN), &["pinned".into(), "queued".into()])?, Vec::new());
    listing.fetcher.first_pause = Duration::from_millis(1);
    while let Some(page) = listing.next_page(&on_retry).await? {
        indexes.extend(page.into_iter().map(|pin| pin.unwrap().name.parse::<usize>().unwrap()));
    }
    indexes.sort_unstable();
    Ok((indexes, listing.missing()))
}

#[tokio::test]
async fn every_pin_is_listed_once_although_pins_share_their_time() {
    use Quirk::{CountsAll, CountsThePage, HidesFractions, IncludesBefore, Unsorted};
    for quirk in [Quirk::None, Unsorted, IncludesBefore, HidesFractions, CountsAll, CountsThePage] {
        let sizes = if quirk == IncludesBefore { [1, 3, 4] } else { [1, 7, 10] };
        for sharing in sizes {
            let fraction = |index| if quirk == HidesFractions { 1 + index % sharing } else { 0 };
            let created_millis = (0..95).map(|index| (5 + index / sharing) * 1_000 + fraction(index)).collect();
            assert_eq!(Service { created_millis, quirk }.list().await, ((0..95).collect(), 0), "{quirk:?}, {sharing}");
        }
    }
}

#[tokio::test]
async fn pins_beyond_a_page_with_one_time_are_missing_and_older_ones_are_listed() {
    let service = Service::with([vec![9_000], vec![5_000; 13], vec![1_000]].concat());
    assert_eq!(service.list().await, ((0..=10).chain([14]).collect(), 3));
}

#[tokio::test]
async fn a_service_that_ignores_before_has_missing_pins() {
    let service =
        Service { created_millis: (0..25).map(|index| 99_000 - index * 1_000).collect(), quirk: Quirk::IgnoresTimes };
    assert_eq!(service.list().await, ((0..10).collect(), 15));
}

#[tokio::test]
async fn a_request_has_the_token_the_statuses_and_the_largest_limit() {
    let (url, requests) = serve_after(Vec::new());
    list(&url, |_, _| {}).await.expect("listed");

    let request = requests.recv().expect("a request");
    assert!(request.starts_with("GET /pins?limit=1000&status=pinned,queued HTTP/1.1\n"), "{request}");
    assert!(request.contains("authorization: Bearer s3cret\n"), "{request}");
}

#[tokio::test]
async fn busy_and_failing_services_and_broken_connections_are_retried() {
    let cut = "HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{".to_owned();
    let first =
        vec![response("429 x\r\nRetry-After: 1", &Value::Null), response("502 x", &Value::Null), String::new(), cut];
    let (pauses, begun) = (RefCell::new(Vec::new()), std::time::Instant::now());

    let listed = list(&serve_after(first).0, |_, pause| pauses.borrow_mut().push(pause.as_millis())).await;

    assert_eq!((listed, pauses.into_inner()), (Ok((vec![0], 0)), vec![1_000, 2, 4, 8]));
    assert!(begun.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn retries_are_limited_but_a_rate_limit_is_no_failure() {
    let after = async |head, times| list(&serve_after(vec![response(head, &Value::Null); times]).0, |_, _| {}).await;
    let unavailable = |text: &str| Err(ServiceError::Unavailable(format!("the service answered {text}")));

    assert_eq!(after("500 x", 7).await, unavailable("500 Internal Server Error (retry later)"));
    assert_eq!(after("429 x\r\nRetry-After: 86400", 1).await, unavailable("429 Too Many Requests (retry in 86400 s)"));
    assert_eq!(after("429 x", 9).await, Ok((vec![0], 0)));
}

#[tokio::test]
async fn an_error_does_not_quote_the_token() {
    let refusal = response("401 x", &json!({"error": {"reason": "UNAUTHORIZED", "details": "s3cret has expired"}}));
    let error = ServiceError::Unauthorized("the service answered 401 Unauthorized: [token] has expired".into());
    assert_eq!(list(&serve_after(vec![refusal]).0, |_, _| {}).await, Err(error));
}

#[tokio::test]
async fn a_redirect_is_followed_only_within_the_service() {
    let moved = |to: &str| serve_after(vec![response(&format!("307 x\r\nLocation: {to}"), &Value::Null)]);
    let (url, requests) = moved("/v2/pins/");
    assert_eq!(list(&url, |_, _| {}).await, Ok((vec![0], 0)));
    assert!(requests.iter().nth(1).expect("a second one").starts_with("GET /v2/pins/?limit=1000&status="));

    let (other, requests) = serve_after(Vec::new());
    let error = list(&moved(&format!("{other}/pins")).0, |_, _| {}).await.expect_err("another port");
    assert!(error.to_string().contains(&other) && requests.try_recv().is_err(), "{error}");
}
