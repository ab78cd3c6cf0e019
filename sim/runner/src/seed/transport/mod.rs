//! Adds the layers that the `hotfire` binary puts on a process's network: the PROXY protocol, and TLS.

mod certificates;
mod dialer;
mod null_crypto;

use runtime::{Net, Runtime};
use sim::{Control, Node};
use sim_capsule::{BUCKET, Feature, GATEWAY, Plan};

use self::certificates::Certificates;
use self::dialer::SecureNet;

/// Makes [`Control::runtime`] return the network that `plan` describes, on every node.
pub(super) fn install(control: &Control, plan: &Plan) {
    let certificates =
        plan.has(Feature::Tls).then(|| Certificates::new(plan.has(Feature::RealCiphers)));
    control.wrap_runtimes(move |control, node, runtime| {
        let runtime = accept_proxies(control, node, runtime);
        let Some(certificates) = &certificates else { return runtime };
        let net = SecureNet {
            plain: runtime.net.clone(),
            tls: certificates.context(node, control.incarnation(node)),
            bucket: control.find(BUCKET).map(|bucket| bucket.ip()),
        };
        Runtime { net: Net::new(net), ..runtime }
    });
}

/// Lets brokers accept the PROXY headers of gateways, and of operators, which act as load balancers.
fn accept_proxies(control: &Control, node: &Node, runtime: Runtime) -> Runtime {
    if ["namesrv", GATEWAY].iter().any(|kind| node.name().starts_with(kind)) {
        return runtime;
    }
    let control = control.clone();
    remoting::proxy_protocol::accepting(runtime, move |peer| {
        let is_proxy = |name: &str| name.starts_with("admin-") || name.starts_with(GATEWAY);
        control.nodes().iter().any(|other| other.ip() == peer && is_proxy(other.name()))
    })
}
