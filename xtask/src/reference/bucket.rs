//! The cluster's bucket, which the in-memory object store of the benchmarks serves.

use std::process::Command;

use anyhow::{Context, Result};

use crate::harness::process::Process;
use crate::harness::{Harness, wait, workspace};

/// The name of the credentials file in each node's directory.
pub(super) const CREDENTIALS_FILE: &str = "s3.properties";
pub(super) const CREDENTIALS: &str = "accessKey=reference\nsecretKey=not-verified\n";

/// A running object store. Dropping it discards its objects.
pub(super) struct Bucket<'a> {
    endpoint: String,
    _process: Process<'a>,
}

impl<'a> Bucket<'a> {
    pub(super) fn start(harness: &'a Harness) -> Result<Self> {
        let mut command = Command::new("python3");
        command.arg("-I").arg(workspace::root().join("ci/benchmarks/bucket.py"));
        let mut process = harness.spawn_piped("bucket", &mut command)?;
        let endpoint = process.take_lines().recv_timeout(wait::TIMEOUT);
        Ok(Self { endpoint: endpoint.context("failed to start the bucket")?, _process: process })
    }

    /// Returns the broker settings that select this bucket.
    pub(super) fn settings(&self) -> [String; 3] {
        [
            "tierUrl=s3://hotfire/reference".to_owned(),
            format!("tierEndpoint={}", self.endpoint),
            format!("tierCredentialsFile={CREDENTIALS_FILE}"),
        ]
    }
}
