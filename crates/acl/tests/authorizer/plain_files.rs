//! Compares [`Authorizer`](acl::Authorizer) with the released evaluator on random files without
//! policies.

use std::net::{IpAddr, SocketAddr};

use acl::{Acl, Enforcement, Permission};
use message::record::{Fields, View};
use message::{property, topic};
use protocol::{RemotingCommand, RequestCode};

use crate::{SECRET, authorizer, request, signed};

const TOPICS: [&str; 12] = [
    "",
    "a",
    "ab",
    "abc",
    "b",
    "%RETRY%g",
    "%RETRY%g_a",
    "%DLQ%g",
    "rmq_sys_x",
    topic::TRACE,
    topic::SCHEDULE,
    topic::TRANS_HALF,
];
const GROUPS: [&str; 6] = ["", "g", "gh", "h", "%RETRY%g", message::group::TRANSACTION];
const PREFIXES: [&str; 9] = ["*", "*", "a*", "ab*", "g*", "%*", "R*", "rmq_sys_*", "C*"];
const RIGHTS: [&str; 4] = ["PUB", "SUB", "PUB|SUB", "DENY"];
const ACCOUNTS: [&str; 2] = ["account-a", "account-b"];

/// A seeded xorshift generator.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 20) as usize % bound
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// Returns `text` in one of `n` cases, and otherwise nothing.
    fn rarely(&mut self, n: usize, text: &'static str) -> &'static str {
        if self.below(n) == 0 { text } else { "" }
    }

    fn peer(&mut self) -> IpAddr {
        [10, 0, 0, self.pick(&[1, 2, 3, 4, 4, 4])].into()
    }

    fn file(&mut self) -> String {
        let mut file = self.rarely(8, "globalWhiteRemoteAddresses: [10.0.0.1]\n").to_owned();
        file += "accounts:\n";
        for name in ACCOUNTS {
            file += &format!("- accessKey: {name}\n  secretKey: {SECRET}\n");
            file += self.rarely(4, "  admin: true\n");
            file += self.rarely(12, "  disabled: true\n");
            file += self.rarely(8, "  whiteRemoteAddress: 10.0.0.2\n");
            for (kind, names) in [("Topic", &TOPICS[..]), ("Group", &GROUPS)] {
                if self.below(2) == 0 {
                    file += &format!("  default{kind}Perm: {}\n", self.pick(&RIGHTS));
                }
                let rules = Vec::from_iter((0..self.pick(&[0, 0, 1, 2, 4, 8])).map(|_| {
                    let names = self.pick(&[names, &PREFIXES[..]]);
                    let (name, rights) = (self.pick(names), self.pick(&RIGHTS));
                    format!("'{name}={rights}{}'", self.rarely(4, "@10.0.0.3"))
                }));
                file += &format!("  {}Perms: [{}]\n", kind.to_lowercase(), rules.join(", "));
            }
        }
        file
    }

    fn request(&mut self, code: RequestCode) -> RemotingCommand {
        let (topic, group) = (self.pick(&TOPICS), self.pick(&GROUPS));
        let fields = [
            (self.pick(&["topic", "topic", "b"]), topic),
            ("consumerGroup", group),
            ("group", group),
            ("groupName", group),
            ("srcGroup", group),
            ("destGroup", self.pick(&GROUPS)),
        ];
        let body = format!(
            r#"{{"topic":"{topic}","consumerGroup":"{group}","groupName":"{group}",
                "mqSet":[{{"topic":"{topic}","queueId":0}}],"acks":[{{"c":"{group}","t":"{topic}"}}],
                "consumerDataSet":[{{"groupName":"{group}","subscriptionDataSet":[{{"topic":"{topic}"}}]}}]}}"#
        );
        let body = self.pick(&[body.as_str(), &body, "{}", "malformed"]).to_owned();
        let account = self.pick(&[ACCOUNTS[0], ACCOUNTS[0], ACCOUNTS[1], ACCOUNTS[1], "unknown"]);
        let secret = if self.below(12) == 0 { "87654321" } else { SECRET };
        signed(request(code, &fields).with_body(body), account, secret)
    }

    fn record(&mut self) -> Vec<u8> {
        let (real, origin) = (self.pick(&TOPICS[1..]), self.pick(&TOPICS[1..5]));
        let properties = format!(
            "{}\u{1}{real}\u{2}{}\u{1}{origin}",
            property::REAL_TOPIC,
            property::RETRY_TOPIC
        );
        let host = SocketAddr::from(([10, 0, 0, 9], 1));
        let fields = Fields {
            queue_id: 0,
            flag: 0,
            queue_offset: Default::default(),
            physical_offset: Default::default(),
            sys_flag: Default::default(),
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: Default::default(),
            body_crc: 0,
            body: b"",
            topic: self.pick(&TOPICS[1..]),
            properties: &[properties.as_bytes()],
        };
        fields.with_parts(|parts| parts.concat())
    }
}

#[test]
fn every_plain_file_gives_the_same_decisions_as_before() {
    // The number of denials and of permissions, for each kind of decision.
    let mut counts = [[0; 2]; 5];
    for seed in 1..=200_u64 {
        let random = &mut Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let file = random.file();
        let old = Acl::parse(file.as_bytes()).unwrap();
        let new = authorizer(&file, Enforcement::default());
        let mut compare = |kind: usize, old: bool, new: bool, input: &dyn std::fmt::Debug| {
            assert_eq!(old, new, "seed {seed}, decision {kind} on {input:?} with\n{file}");
            counts[kind][usize::from(old)] += 1;
        };
        for code in RequestCode::ALL.iter().copied().chain([RequestCode(4_711)]) {
            let (request, peer) = (random.request(code), random.peer());
            let sender = new.authenticate(&request, peer);
            let is_allowed = sender.clone().and_then(|it| it.check(&request)).is_ok();
            compare(0, old.check(&request, peer).is_ok(), is_allowed, &(&request, peer));
            let is_allowed = sender.and_then(|it| it.check_administrative(&request)).is_ok();
            let was_allowed = old.check_permission(&request, peer, Permission::Admin).is_ok();
            compare(1, was_allowed, is_allowed, &(&request, peer));
        }
        for _ in 0..60 {
            let code = random.pick(&[
                RequestCode::PULL_MESSAGE,
                RequestCode::VIEW_MESSAGE_BY_ID,
                RequestCode::END_TRANSACTION,
            ]);
            let [first, second] = [(); 2].map(|()| {
                let (request, peer) = (random.request(code), random.peer());
                old.authenticate(&request, peer).ok().zip(new.authenticate(&request, peer).ok())
            });
            let Some(((old, new), other)) = first.zip(second) else { continue };
            let (record, topic) = (random.record(), random.pick(&TOPICS));
            let message = View::parse(&record).unwrap();
            let is_allowed = new.check_message(code, &message).is_ok();
            compare(2, old.check_message(code, &message).is_ok(), is_allowed, &message);
            let is_allowed = new.check_shared_topic(code, topic).is_ok();
            compare(3, old.check_shared_topic(topic).is_ok(), is_allowed, &topic);
            compare(4, old.may_reply_to(&other.0), new.may_reply_to(&other.1), &other.0);
        }
    }
    assert!(counts.as_flattened().iter().all(|count| *count > 200), "{counts:?}");
}
