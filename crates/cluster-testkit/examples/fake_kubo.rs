//! A fake Kubo daemon that answers at once, to measure the speed of a cluster: `cargo run --release -p cluster-testkit
//! --example fake_kubo -- 127.0.0.1:15001 [PINS]`. With PINS, it lists as many of the pins of `load export`.

use cluster_testkit::kubo::FakeKubo;

fn main() {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:5001".to_owned());
    let kubo = FakeKubo::start_at(address.parse().expect("an address such as 127.0.0.1:5001"));
    kubo.world().numbered = std::env::args().nth(2).map_or(0, |pins| pins.parse().expect("a number of pins"));
    println!("{}", kubo.multiaddr());
    loop {
        std::thread::park();
    }
}
