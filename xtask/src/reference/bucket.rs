//! The cluster's bucket, which the in-memory object store of the benchmarks serves.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::cli::capture;
use crate::harness::process::Process;
use crate::harness::{Harness, http, wait, workspace};

/// The name of the credentials file in each node's directory.
pub(super) const CREDENTIALS_FILE: &str = "s3.properties";
pub(super) const CREDENTIALS: &str = "accessKey=reference\nsecretKey=not-verified\n";

/// A running object store. Dropping it discards its objects.
pub(crate) struct Bucket<'a> {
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

    /// Starts another object store with a copy of all objects.
    pub(crate) fn copy(&self, harness: &'a Harness) -> Result<Self> {
        let copy = Self::start(harness)?;
        let listing = capture(&mut self.request("?prefix=reference"))?;
        ensure!(!listing.contains("NextContinuationToken"), "the bucket has too many objects");
        let file = harness.scratch().join("object");
        for (key, _) in listing.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
            capture(self.request(key).arg("--output").arg(&file))?;
            capture(copy.request(key).arg("--upload-file").arg(&file))?;
        }
        Ok(copy)
    }

    fn request(&self, path: &str) -> Command {
        http::curl(&format!("{}/hotfire/{path}", self.endpoint))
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
