//! Checks the permissions of requests on the fast path.

use std::collections::BTreeMap;
use std::net::IpAddr;

use acl::SendVerifier;
use protocol::RemotingCommand;
use protocol::frame::Frame;

use crate::handlers::authorize::allows_fast_path;
use crate::handlers::context::Context;
use crate::handlers::fast_path::commits;

/// The maximum number of client addresses in a connection's cache, which is cleared when it is full.
const CLIENTS_MAX: usize = 4_096;

/// The cached permissions of one connection. Each client address has its own, because rules can
/// depend on the address.
#[derive(Default)]
pub(super) struct Permissions(BTreeMap<IpAddr, Box<SendVerifier>>);

impl Permissions {
    /// Removes and returns the frames that fail the ACL check or need further checks. The ordinary
    /// path authorizes them again.
    pub(super) fn take_denied(
        &mut self,
        cx: &Context,
        peer: IpAddr,
        frames: &mut Vec<Frame>,
    ) -> Vec<Frame> {
        let Some(access) = &cx.shared.access else { return Vec::new() };
        if !access.confirmed.is_stopped() {
            return std::mem::take(frames);
        }
        if self.0.len() >= CLIENTS_MAX {
            self.0.clear();
        }
        let acl = access.acl();
        let verifier = self.0.entry(peer).or_default();
        let is_denied = |frame: &mut Frame| {
            // These requests are checked after they have been decoded.
            commits::may_be_about_offsets(frame)
                || !verifier.permits(&acl, frame, peer)
                    && match frame.decode() {
                        Ok(command) if command.is_response() => false,
                        Ok(request) => !allows_fast_path(&acl, &request, peer),
                        Err(_) => true,
                    }
        };
        frames.extract_if(.., is_denied).collect()
    }
}

/// Returns true if the fast path may serve a decoded request.
pub(super) fn permits(cx: &Context, peer: IpAddr, request: &RemotingCommand) -> bool {
    cx.shared.access.as_ref().is_none_or(|access| {
        access.confirmed.is_stopped() && allows_fast_path(&access.acl(), request, peer)
    })
}
