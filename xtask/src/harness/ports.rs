//! Allocation of free loopback ports.
//!
//! Ports are allocated in blocks, because a broker also listens near its main port: at -2 for the
//! VIP channel, at +1 for replication, and up to +21 with `standalone --cluster 3`. The blocks lie
//! below the kernel's ephemeral range, so outgoing connections never occupy them.
//!
//! A killed server's ports look free until it restarts. To keep concurrent tasks from taking them,
//! all tasks of a user share a round-robin cursor in a locked file.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};

const FIRST_PORT: u16 = 20_000;
const BLOCK_LEN: u16 = 50;
const BLOCKS: u16 = 240;

/// Returns a free port whose neighbours from -2 to +30 are also free.
pub(crate) fn allocate() -> Result<u16> {
    let user = rustix::process::getuid().as_raw();
    let path = std::env::temp_dir().join(format!("hotfire-xtask-ports-{user}"));
    let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
    let file = file.with_context(|| format!("failed to open {}", path.display()))?;
    file.lock()?;
    let mut cursor = [0; 2];
    let last = match file.read_exact_at(&mut cursor, 0) {
        Ok(()) => u16::from_le_bytes(cursor) % BLOCKS,
        Err(_) => fastrand::u16(..BLOCKS),
    };
    let port_of = |block: u16| FIRST_PORT + block * BLOCK_LEN;
    let block = (1..=BLOCKS)
        .map(|step| (last + step) % BLOCKS)
        .find(|&block| (port_of(block) - 2..=port_of(block) + 30).all(is_free))
        .context("failed to find a free block of ports")?;
    file.write_all_at(&block.to_le_bytes(), 0)?;
    Ok(port_of(block))
}

/// Returns true if a server could listen on the loopback `port`.
pub(crate) fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Returns true if the loopback `port` accepts connections.
pub(crate) fn is_listening(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Returns `127.0.0.1:PORT`.
pub(crate) fn loopback(port: u16) -> String {
    format!("127.0.0.1:{port}")
}
