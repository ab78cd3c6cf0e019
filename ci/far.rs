//! Adds latency to a link. Build it with `rustc -O ci/far.rs`.
//!
//! - `far PORT MS` is a TCP proxy to a loopback port, and prints the port that it listens on.
//! - `far MS` copies packets from standard input to standard output, which are TUN devices.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

fn main() -> io::Result<()> {
    let numbers: Vec<u64> = std::env::args().skip(1).filter_map(|it| it.parse().ok()).collect();
    match *numbers.as_slice() {
        [port, ms] => proxy(port as u16, Duration::from_millis(ms)),
        [ms] => {
            // The buffers of the standard streams would merge and split packets.
            let from = File::from(io::stdin().as_fd().try_clone_to_owned()?);
            let to = File::from(io::stdout().as_fd().try_clone_to_owned()?);
            copy_late(from, &to, Duration::from_millis(ms))
        }
        _ => panic!("usage: far [PORT] MS"),
    }
}

fn proxy(port: u16, delay: Duration) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    for one in listener.incoming() {
        let (one, other) = (one?, TcpStream::connect(("127.0.0.1", port)));
        // If the server is down, close the client's connection.
        let Ok(other) = other else { continue };
        for (from, to) in [(one.try_clone()?, other.try_clone()?), (other, one)] {
            thread::spawn(move || {
                let _ = to.set_nodelay(true);
                let _ = copy_late(from, &to, delay);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    }
    Ok(())
}

/// Writes the result of each read after `delay`, until `from` ends.
fn copy_late(
    mut from: impl Read + Send + 'static,
    mut to: impl Write,
    delay: Duration,
) -> io::Result<()> {
    let (pieces, in_flight) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut piece = vec![0; 256 << 10];
        while let Ok(len @ 1..) = from.read(&mut piece) {
            if pieces.send((Instant::now() + delay, piece[..len].to_vec())).is_err() {
                return;
            }
        }
    });
    for (at, piece) in in_flight {
        thread::sleep(at.saturating_duration_since(Instant::now()));
        to.write_all(&piece)?;
    }
    Ok(())
}
