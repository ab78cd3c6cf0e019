//! Makes one link, port, disk, clock or bucket permission fail for longer than every timeout.

use std::time::Duration;

use sim::fault::{clock, firewall, latency, partition, reset, slow_disk};
use sim::{Bucket, Latency, Node};

use super::operator::Operator;
use crate::seed::config::{BROKER_PORT, NAMESRV_PORT, SLAVES_PORT};

const DAY_MS: i64 = 86_400_000;

/// Breaks a device that `node` uses, and repairs it later.
pub(super) async fn make(operator: &mut Operator<'_>, node: &Node) {
    let control = &operator.control.clone();
    let servers = Vec::from_iter(operator.director.servers().map(|server| server.node.clone()));
    let peer = operator.pick_other(servers, node);
    let bucket = operator.site.bucket.clone();
    match (operator.rng.below(5), bucket) {
        (0, Some(bucket)) => {
            let permission = operator.pick(&Bucket::PERMISSIONS);
            operator.report(node, "denied_bucket", permission);
            bucket.deny(Some(permission));
            operator.endure(node).await;
            bucket.deny(None);
        }
        (1, _) => {
            let namesrv = control.node(&operator.pick(&operator.site.plan.namesrvs));
            let (host, port) = operator.pick(&[
                (node, BROKER_PORT),
                (node, SLAVES_PORT),
                (&namesrv, NAMESRV_PORT),
            ]);
            operator.report(host, "blocked_port", &port.to_string());
            firewall::block(control, host, port, true);
            for other in control.nodes() {
                reset::between(control, host, &other);
            }
            operator.endure(node).await;
            firewall::block(control, host, port, false);
        }
        (2, _) => {
            let is_hung = operator.rng.chance(0.5);
            operator.report(node, "failing_disk", if is_hung { "hung" } else { "slow" });
            if is_hung {
                slow_disk::stall(control, node)
            } else {
                slow_disk::factor(control, node, 1_000)
            }
            operator.endure(node).await;
            slow_disk::factor(control, node, 1);
            slow_disk::release(control, node);
        }
        // A single broker has no token, and no other clock to compare with.
        (3, _) if !operator.site.broker(node).replication.is_alone() => {
            let days = operator.pick(&[-400, -1, 1, 400]);
            operator.report(node, "wrong_clock", &format!("{days} days"));
            clock::jump(control, node, days * DAY_MS);
            operator.endure(node).await;
            clock::repair(control, node);
        }
        _ => {
            let (from, to) = operator.pick(&[(node, &peer), (&peer, node)]);
            let is_hung = operator.rng.chance(0.5);
            let state = if is_hung { "hung" } else { "slow" };
            operator.report(from, "failing_link", &format!("{state} to {to}"));
            if is_hung {
                partition::one_way(control, from, to);
            } else {
                let slow = Latency::between(Duration::from_secs(1), Duration::from_secs(8));
                latency::one_way(control, from, to, Some(slow));
            }
            operator.endure(node).await;
            partition::heal_all(control);
            latency::one_way(control, from, to, None);
        }
    }
}
