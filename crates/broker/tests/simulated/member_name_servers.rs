//! Groups whose hosts each run a name server, as `hotfire node` does.

use namesrv::{Namesrv, NamesrvConfig};
use protocol::header::ChangeMembersRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::wiped_disk;

use crate::deployment::{Deployment, run};

/// Returns the name servers of `hosts`, and a name server outside the group.
fn name_servers(on: &Deployment, hosts: &[usize]) -> Vec<String> {
    hosts.iter().map(|at| on.address(*at, 9876)).chain(["namesrv:9876".to_owned()]).collect()
}

/// Starts the broker and the name server of host `at`, whose configuration lists `hosts`.
fn start_node(on: &Deployment, at: usize, hosts: &[usize]) {
    let mut config = on.member(at, hosts.len());
    let peers = config.peers.as_mut().expect("a member has peers");
    peers.addresses = (1..).zip(hosts.iter().map(|host| on.address(*host, 10912))).collect();
    peers.own = 1 + hosts.iter().position(|host| *host == at).expect("the host is listed") as u64;
    config.namesrv = name_servers(on, hosts);
    config.follow_member_name_servers(9876);
    on.start(at, config);
    let runtime = on.control.runtime(&on.node(at));
    let config = NamesrvConfig { listen: on.address(at, 9876), ..NamesrvConfig::default() };
    on.control.spawn_on(&on.node(at), async move {
        let _namesrv = Namesrv::start(&runtime, config).await.expect("it starts");
        std::future::pending::<()>().await;
    });
}

/// Starts a group on the first three hosts, and adds the fourth host.
async fn start_and_extend(on: &Deployment) {
    (0..3).for_each(|at| start_node(on, at, &[0, 1, 2]));
    on.sleep(10).await;
    start_node(on, 3, &[0, 1, 2, 3]);
    change_members(on, "add", 4, Some(3)).await;
}

async fn change_members(on: &Deployment, change: &str, member: u8, host: Option<usize>) {
    // A change is dropped if the coordinator has just failed.
    on.sleep(5).await;
    let address = host.map(|at| on.address(at, 10912));
    let header =
        ChangeMembersRequestHeader { change: change.into(), member: member.into(), address };
    let request = RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &header);
    let response = on.request(&on.address(0, 10911), request).await;
    assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{response:?}");
    on.sleep(20).await;
}

async fn assert_lists(on: &Deployment, at: usize, hosts: &[usize]) {
    let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_CONFIG);
    let response = on.request(&on.address(at, 10911), request).await;
    let text = String::from_utf8_lossy(&response.body);
    let listed = text.lines().find_map(|line| line.strip_prefix("namesrvAddr="));
    assert_eq!(listed, Some(name_servers(on, hosts).join(";").as_str()), "host {at}");
}

#[test]
fn name_servers_follow_added_replaced_and_removed_members() {
    run(8701, async |on| {
        start_and_extend(&on).await;
        assert_eq!(on.registered("four").await.len(), 4);
        on.control.kill(&on.node(1));
        start_node(&on, 4, &[0, 4, 2, 3]);
        change_members(&on, "add", 2, Some(4)).await;

        on.control.kill(&on.node(2));
        wiped_disk::wipe(&on.control, &on.node(2));
        start_node(&on, 2, &[0, 1, 2]);
        on.sleep(20).await;
        for at in [0, 4, 2, 3] {
            assert_lists(&on, at, &[0, 4, 2, 3]).await;
        }
        assert_eq!(on.registered("five").await.len(), 4);

        change_members(&on, "remove", 3, None).await;
        assert_lists(&on, 0, &[0, 4, 3]).await;
    });
}

#[test]
fn an_old_store_on_a_reused_host_avoids_the_name_servers_of_its_former_group() {
    run(8702, async |on| {
        start_and_extend(&on).await;
        on.control.kill(&on.node(1));
        change_members(&on, "remove", 2, None).await;
        // The host's own address is unchanged, so the stored membership still applies.
        start_node(&on, 1, &[4, 1]);
        on.sleep(20).await;
        assert_lists(&on, 1, &[4, 1]).await;
        assert!(!on.registered("one").await.contains(&on.address(1, 10911)));
    });
}
