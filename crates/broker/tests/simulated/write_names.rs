//! The requests that RocketMQ's dashboard, exporter and mqadmin send to every name of a route.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, Connection, Reply, Service};
use runtime::Boxed;

use crate::admin::heartbeat;
use crate::forward::{Group, address, run};
use crate::reset::to_time;
use crate::scene::{SECOND, TOPIC, send_header, send_request};

/// Counts the notices of offset resets.
#[derive(Default)]
struct Notices(AtomicUsize);

impl Service for Notices {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        if request.request_code() == RequestCode::RESET_CONSUMER_CLIENT_OFFSET {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
        Box::pin(std::future::ready(None))
    }
}

/// A Java process that is connected to the members of a group.
struct Tool<'a> {
    group: &'a Group,
    client: Client,
    notices: Arc<Notices>,
}

impl<'a> Tool<'a> {
    fn new(group: &'a Group) -> Self {
        let notices = Arc::new(Notices::default());
        let handles = (&group.control.runtime(&group.client_node)).into();
        let client = Client::new(handles, Some(notices.clone()), Default::default());
        Self { group, client, notices }
    }

    /// Sends `request` to each of the `members`, `gap_ms` apart, and returns the number of successes.
    async fn successes(&self, members: &[usize], gap_ms: u32, request: &RemotingCommand) -> usize {
        let clock = self.group.control.runtime(&self.group.client_node).clock;
        let calls = Vec::from_iter((0..).zip(members).map(|(position, member)| {
            let (client, clock) = (self.client.clone(), clock.clone());
            let (address, request) = (address(*member), request.clone());
            async move {
                clock.sleep(SECOND / 1_000 * gap_ms * position).await;
                client.request(&address, request, 5 * SECOND).await.expect("a response")
            }
        }));
        let all = futures_util::future::join_all(calls);
        let responses = self.group.control.on(&self.group.client_node, all).await.unwrap();
        responses.iter().filter(|it| it.response_code() == ResponseCode::SUCCESS).count()
    }
}

fn request(code: RequestCode, fields: &[(&str, &str)]) -> RemotingCommand {
    let mut request = RemotingCommand::request_without_header(code);
    for (name, value) in fields {
        request.ext_fields.insert(*name, *value);
    }
    request
}

fn queries() -> [RemotingCommand; 2] {
    let by_key = [
        ("topic", TOPIC),
        ("key", "order-1"),
        ("maxNum", "32"),
        ("beginTimestamp", "0"),
        ("endTimestamp", "9223372036854775807"),
    ];
    let rate = [("statsName", "TOPIC_PUT_NUMS"), ("statsKey", TOPIC)];
    [
        request(RequestCode::QUERY_MESSAGE, &by_key),
        request(RequestCode::VIEW_BROKER_STATS_DATA, &rate),
    ]
}

/// Stores a message with a key, and returns the leader and its followers.
async fn prepare(tool: &Tool<'_>) -> [usize; 3] {
    let leader = tool.group.await_leader().await;
    let send = send_request(&send_header("KEYS\u{1}order-1\u{2}"), "order");
    assert_eq!(tool.successes(&[leader], 0, &send).await, 1);
    tool.group.control.sleep(SECOND).await;
    [leader, (leader + 1) % 3, (leader + 2) % 3]
}

#[test]
fn a_query_to_every_name_has_one_result_in_any_order() {
    run(1, async |group| {
        let tool = Tool::new(&group);
        let [leader, one, two] = prepare(&tool).await;
        for query in queries() {
            for (members, gap_ms, expected) in [
                (&[leader, one, two][..], 1_000, 1),
                (&[one, two, leader], 100, 1),
                (&[leader, one, one], 0, 1),
                // Two tools send the same query.
                (&[leader, one, leader, two, one, two], 0, 2),
                // An outdated route has only a former leader.
                (&[one], 0, 1),
            ] {
                assert_eq!(tool.successes(members, gap_ms, &query).await, expected, "{members:?}");
                group.control.sleep(6 * SECOND).await;
            }
        }
    });
}

#[test]
fn a_follower_without_a_leader_serves_a_query_itself() {
    run(2, async |group| {
        let tool = Tool::new(&group);
        let [leader, one, two] = prepare(&tool).await;
        for stopped in [leader, two] {
            group.control.kill(&group.nodes[stopped]);
        }
        group.control.sleep(5 * SECOND).await;
        assert_eq!(tool.successes(&[one], 0, &queries()[0]).await, 1);
    });
}

#[test]
fn a_consumer_of_only_the_leader_is_online_under_every_name_and_gets_one_notice_per_reset() {
    run(3, async |group| {
        let (tool, consumer) = (Tool::new(&group), Tool::new(&group));
        let members = prepare(&tool).await;
        assert_eq!(consumer.successes(&members[..1], 0, &heartbeat("a")).await, 1);
        let online = request(RequestCode::GET_CONSUMER_CONNECTION_LIST, &[("consumerGroup", "CG")]);
        assert_eq!(tool.successes(&members, 0, &online).await, 3);

        let reset =
            RemotingCommand::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &to_time(0));
        for (names, notices) in [(&members[..], 1), (&members[..], 2), (&members[1..2], 3)] {
            assert_eq!(tool.successes(names, 200, &reset).await, names.len());
            group.control.sleep(6 * SECOND).await;
            assert_eq!(consumer.notices.0.load(Ordering::Relaxed), notices);
        }
    });
}
