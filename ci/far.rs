//! A TCP proxy to a loopback port that adds latency in both directions: `far PORT MS`.
//! It prints the port that it listens on. Build it with `rustc -O ci/far.rs`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

fn main() -> std::io::Result<()> {
    let numbers: Vec<u64> = std::env::args().skip(1).filter_map(|it| it.parse().ok()).collect();
    let &[port, ms] = numbers.as_slice() else { panic!("usage: far PORT MS") };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    for one in listener.incoming() {
        let (one, other) = (one?, TcpStream::connect(("127.0.0.1", port as u16)));
        // If the server is down, close the client's connection.
        let Ok(other) = other else { continue };
        let delay = Duration::from_millis(ms);
        forward(one.try_clone()?, other.try_clone()?, delay);
        forward(other, one, delay);
    }
    Ok(())
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (pieces, in_flight) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut piece = vec![0; 256 << 10];
        while let Ok(len @ 1..) = from.read(&mut piece) {
            if pieces.send((Instant::now() + delay, piece[..len].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        let _ = to.set_nodelay(true);
        for (at, piece) in in_flight {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            if to.write_all(&piece).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
