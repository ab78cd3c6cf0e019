//! Tests of registration, expiry and queries on the route table alone.

use std::collections::BTreeMap;
use std::time::Duration;

use message::permission;
use namesrv::{MASTER_ID, Registered, Registration, RouteTable, Units, WritePermission};
use protocol::body::{DataVersion, TopicConfig, TopicRouteData};
use protocol::route::Route;
use runtime::Monotonic;

const SILENCE_MAX: Duration = Duration::from_secs(120);

fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn version(counter: i64) -> DataVersion {
    DataVersion { counter, timestamp: 1, ..DataVersion::default() }
}

fn topics(names: &[&str]) -> BTreeMap<String, TopicConfig> {
    let config = |name: &&str| TopicConfig {
        topic_name: name.to_string(),
        read_queue_nums: 8,
        write_queue_nums: 8,
        perm: 6,
        ..TopicConfig::default()
    };
    names.iter().map(|name| (name.to_string(), config(name))).collect()
}

/// Builds a registration with the given broker name, id, address and connection id.
fn broker(name: &str, id: i64, address: &str, connection: u64) -> Registration {
    Registration {
        cluster_name: "DefaultCluster".to_owned(),
        broker_name: name.to_owned(),
        broker_id: id,
        broker_addr: address.to_owned(),
        ha_server_addr: format!("{address}-ha"),
        data_version: version(1),
        topics: topics(&["TopicA"]),
        connection,
        write_names: 0,
        epoch: None,
    }
}

fn addresses(table: &RouteTable, topic: &str) -> Vec<(i64, String)> {
    let route = table.route(topic).unwrap_or_default();
    route.broker_datas.into_iter().flat_map(|broker| broker.broker_addrs).collect()
}

#[test]
fn only_registered_topics_have_routes() {
    let mut table = RouteTable::new();
    assert_eq!(table.route("TopicA"), None);
    table.register(broker("broker-a", MASTER_ID, "127.0.0.1:20911", 1), at(0));
    let route = table.route("TopicA").unwrap();
    // The recorded response of RocketMQ 4.9.8 to a 4.9.4 client, with RocketMQ 5's `enableActingMaster`.
    let expected = concat!(
        r#"{"brokerDatas":[{"brokerAddrs":{"0":"127.0.0.1:20911"},"brokerName":"broker-a","#,
        r#""cluster":"DefaultCluster","enableActingMaster":false}],"#,
        r#""filterServerTable":{},"queueDatas":[{"#,
        r#""brokerName":"broker-a","perm":6,"readQueueNums":8,"topicSysFlag":0,"#,
        r#""writeQueueNums":8}]}"#
    );
    assert_eq!(std::str::from_utf8(&route.encode()).unwrap(), expected);
    assert_eq!(table.route("TopicB"), None);
}

#[test]
fn a_slave_learns_its_master_and_registers_no_topics() {
    let mut table = RouteTable::new();
    let alone = table.register(broker("a", 1, "slave", 2), at(0));
    assert_eq!(alone, Registered::default());
    assert_eq!(table.route("TopicA"), None);
    let master = table.register(broker("a", MASTER_ID, "master", 1), at(0));
    assert_eq!(master, Registered::default());
    let registered = table.register(broker("a", 1, "slave", 2), at(1));
    assert_eq!(registered.master_addr.as_deref(), Some("master"));
    assert_eq!(registered.ha_server_addr.as_deref(), Some("master-ha"));
    assert_eq!(addresses(&table, "TopicA"), [(0, "master".to_owned()), (1, "slave".to_owned())]);
}

#[test]
fn a_slave_that_becomes_master_is_not_listed_twice() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    table.register(broker("a", 1, "two", 2), at(0));
    table.connection_lost(1);
    table.register(broker("a", MASTER_ID, "two", 2), at(1));
    assert_eq!(addresses(&table, "TopicA"), [(0, "two".to_owned())]);
}

#[test]
fn a_lost_connection_removes_its_brokers_immediately() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    table.register(broker("b", MASTER_ID, "two", 2), at(0));
    assert_eq!(table.connection_lost(1), ["one"]);
    assert_eq!(addresses(&table, "TopicA"), [(0, "two".to_owned())]);
    assert_eq!(table.connection_lost(2), ["two"]);
    assert_eq!(table.route("TopicA"), None);
    assert_eq!(table.topics().topic_list, Vec::<String>::new());
    assert_eq!(table.clusters().cluster_addr_table, BTreeMap::new());
}

#[test]
fn closing_an_old_connection_keeps_a_reconnected_broker() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    table.register(broker("a", MASTER_ID, "one", 2), at(5));
    assert_eq!(table.connection_lost(1), Vec::<String>::new());
    assert_eq!(addresses(&table, "TopicA"), [(0, "one".to_owned())]);
}

#[test]
fn a_broker_expires_unless_it_sends_heartbeats() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    table.register(broker("b", MASTER_ID, "two", 2), at(0));
    table.register(broker("c", MASTER_ID, "three", 3), at(0));
    assert_eq!(table.expired(at(120), SILENCE_MAX), []);
    table.register(broker("b", MASTER_ID, "two", 2), at(60));
    assert_eq!(table.data_version("three", &version(1), at(61)), (false, Some(version(1))));
    assert_eq!(table.heard_first(), Some(at(0)));
    let expired = table.expired(at(121), SILENCE_MAX);
    assert_eq!(expired.iter().map(|gone| gone.connection).collect::<Vec<_>>(), [1]);
    table.remove_expired(&expired);
    let left = [(0, "two".to_owned()), (0, "three".to_owned())];
    assert_eq!(addresses(&table, "TopicA"), left);
    assert_eq!(table.heard_first(), Some(at(60)));
}

#[test]
fn a_changed_data_version_is_reported_and_is_not_a_heartbeat() {
    let mut table = RouteTable::new();
    assert_eq!(table.data_version("one", &version(1), at(0)), (true, None));
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    assert_eq!(table.data_version("one", &version(2), at(100)), (true, Some(version(1))));
    assert_eq!(table.expired(at(121), SILENCE_MAX).len(), 1);
}

#[test]
fn topics_change_only_with_the_version_and_omitted_topics_are_kept() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    let mut same_version = broker("a", MASTER_ID, "one", 1);
    same_version.topics = topics(&["TopicB"]);
    table.register(same_version.clone(), at(30));
    assert_eq!(table.topics().topic_list, ["TopicA"]);
    table.register(Registration { data_version: version(2), ..same_version }, at(60));
    assert_eq!(table.topics().topic_list, ["TopicA", "TopicB"]);
    // The broker's disk was replaced, so its version counter restarts.
    let reset = Registration {
        data_version: version(0),
        topics: topics(&["TopicC"]),
        ..broker("a", MASTER_ID, "one", 1)
    };
    table.register(reset, at(90));
    assert_eq!(table.topics().topic_list, ["TopicA", "TopicB", "TopicC"]);
}

#[test]
fn the_latest_master_wins_and_the_stale_master_cannot_unregister_it() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "old", 1), at(0));
    table.register(broker("a", MASTER_ID, "new", 2), at(1));
    assert_eq!(addresses(&table, "TopicA"), [(0, "new".to_owned())]);
    table.unregister("a", MASTER_ID, "old");
    table.connection_lost(1);
    assert_eq!(addresses(&table, "TopicA"), [(0, "new".to_owned())]);
    table.unregister("a", MASTER_ID, "new");
    assert_eq!(table.route("TopicA"), None);
}

#[test]
fn an_address_that_comes_back_under_another_name_leaves_the_old_one() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    table.register(broker("b", MASTER_ID, "one", 2), at(1));
    let route = table.route("TopicA").unwrap();
    assert_eq!(route.broker_datas.len(), 1);
    assert_eq!(route.broker_datas[0].broker_name, "b");
    assert_eq!(route.queue_datas.len(), 1);
}

#[test]
fn write_permission_is_wiped_until_it_is_added_or_the_version_changes() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    let perm = |table: &RouteTable| table.route("TopicA").unwrap().queue_datas[0].perm;
    assert_eq!(table.change_write_permission("a", WritePermission::Wipe), 1);
    assert_eq!(perm(&table), 4);
    table.register(broker("a", MASTER_ID, "one", 1), at(30));
    assert_eq!(perm(&table), 4);
    let news = Registration { data_version: version(2), ..broker("a", MASTER_ID, "one", 1) };
    table.register(news, at(60));
    assert_eq!(perm(&table), 6);
    table.change_write_permission("a", WritePermission::Wipe);
    assert_eq!(table.change_write_permission("a", WritePermission::Add), 1);
    assert_eq!(perm(&table), 6);
    assert_eq!(table.change_write_permission("b", WritePermission::Wipe), 0);
}

#[test]
fn a_topic_is_deleted_everywhere_or_in_one_cluster() {
    let mut table = RouteTable::new();
    table.register(broker("a", MASTER_ID, "one", 1), at(0));
    let other =
        Registration { cluster_name: "Other".to_owned(), ..broker("b", MASTER_ID, "two", 2) };
    table.register(other, at(0));
    table.delete_topic("TopicA", Some("DefaultCluster"));
    assert_eq!(addresses(&table, "TopicA"), [(0, "two".to_owned())]);
    table.delete_topic("TopicA", None);
    assert_eq!(table.topics().topic_list, Vec::<String>::new());
}

#[test]
fn topics_are_listed_by_cluster_by_system_and_by_unit() {
    let mut table = RouteTable::new();
    let mut unit = broker("a", MASTER_ID, "one", 1);
    for (flag, name) in [(1, "InUnit"), (2, "SubOnly"), (3, "Both")] {
        let config = TopicConfig { topic_sys_flag: flag, ..TopicConfig::default() };
        unit.topics.insert(name.to_owned(), config);
    }
    table.register(unit, at(0));
    let other = Registration {
        cluster_name: "Other".to_owned(),
        topics: topics(&["TopicB"]),
        ..broker("b", MASTER_ID, "two", 2)
    };
    table.register(other, at(0));
    assert_eq!(table.topics_of_cluster("Other").topic_list, ["TopicB"]);
    assert_eq!(table.topics_of_cluster("None").topic_list, Vec::<String>::new());
    let system = table.system_topics();
    assert_eq!(system.topic_list, ["DefaultCluster", "a", "Other", "b"]);
    assert_eq!(system.broker_addr.as_deref(), Some("one"));
    assert_eq!(table.topics_of_units(Units::Unit).topic_list, ["Both", "InUnit"]);
    assert_eq!(table.topics_of_units(Units::Subscribed).topic_list, ["Both", "SubOnly"]);
    assert_eq!(table.topics_of_units(Units::SubscribedOfNone).topic_list, ["SubOnly"]);
}

#[test]
fn name_conflicts_are_reported_at_a_limited_rate() {
    let mut table = RouteTable::new();
    let register = |table: &mut RouteTable, address: &str, connection, second| {
        let registered = table.register(broker("a", MASTER_ID, address, connection), at(second));
        registered.conflict_with
    };
    assert_eq!(register(&mut table, "one", 1, 0), None);
    assert_eq!(register(&mut table, "one", 1, 30), None);
    assert_eq!(register(&mut table, "two", 2, 31), Some("one".to_owned()));
    assert_eq!(register(&mut table, "one", 1, 60), None, "the conflict was reported recently");
    assert_eq!(register(&mut table, "two", 2, 631), Some("one".to_owned()));
    // A broker that moves to a new address after disconnecting from the old one causes no conflict.
    let mut table = RouteTable::new();
    assert_eq!(register(&mut table, "one", 1, 0), None);
    table.connection_lost(1);
    assert_eq!(register(&mut table, "two", 2, 1), None);
}

#[test]
fn a_deleted_topic_comes_back_with_the_next_registration_and_nothing_else_changes() {
    let mut table = RouteTable::new();
    let mut master = broker("a", MASTER_ID, "one", 1);
    master.topics = topics(&["TopicA", "TopicB"]);
    table.register(master.clone(), at(0));
    table.change_write_permission("a", WritePermission::Wipe);
    table.delete_topic("TopicA", None);
    assert_eq!(table.route("TopicA"), None);
    assert!(table.data_version("one", &version(1), at(1)).0, "the broker must register again");
    table.register(master.clone(), at(30));
    assert!(table.route("TopicA").is_some());
    assert_eq!(
        table.route("TopicB").unwrap().queue_datas[0].perm,
        4,
        "the write permission stays revoked"
    );
    // A topic that the broker no longer has stays deleted.
    table.delete_topic("TopicA", None);
    master.topics = topics(&["TopicB"]);
    table.register(master, at(60));
    assert_eq!(table.route("TopicA"), None);
    assert!(!table.data_version("one", &version(1), at(61)).0);
}

#[test]
fn an_increment_does_not_prevent_a_deleted_topic_from_being_restored() {
    let mut table = RouteTable::new();
    let full = broker("a", MASTER_ID, "master", 1);
    table.register(full.clone(), at(0));
    table.delete_topic("TopicA", None);
    let increment =
        Registration { data_version: version(-7), topics: topics(&["TopicB"]), ..full.clone() };
    table.register(increment, at(1));
    assert_eq!(table.topics().topic_list, ["TopicB"]);
    assert!(table.data_version("master", &full.data_version, at(2)).0);
    table.register(full, at(3));
    assert_eq!(table.topics().topic_list, ["TopicA", "TopicB"]);
}

#[test]
fn replicas_swap_ids_on_their_connections_without_unregistering() {
    let replica = |id, address, connection, epoch| Registration {
        epoch,
        ..broker("a", id, address, connection)
    };
    for demotion_first in [false, true] {
        let mut table = RouteTable::new();
        table.register(replica(MASTER_ID, "n0", 1, Some(1)), at(0));
        table.register(replica(2, "n1", 2, Some(1)), at(0));
        let promoted =
            Registration { topics: topics(&["TopicB"]), ..replica(MASTER_ID, "n1", 2, Some(2)) };
        let mut changes = [promoted, replica(1, "n0", 1, Some(2))];
        changes.rotate_left(usize::from(demotion_first));
        for change in changes {
            assert_eq!(table.register(change, at(1)).conflict_with, None);
        }
        for topic in ["TopicA", "TopicB"] {
            assert_eq!(addresses(&table, topic), [(0, "n1".to_owned()), (1, "n0".to_owned())]);
        }
    }
}

#[test]
fn write_names_point_to_reachable_followers() {
    let mut table = RouteTable::new();
    let member = |id, address, connection| Registration {
        write_names: 2,
        ..broker("g", id, address, connection)
    };
    table.register(member(MASTER_ID, "leader", 1), at(0));
    table.register(member(1, "one", 2), at(0));
    table.register(member(3, "three", 3), at(0));
    let written = |table: &RouteTable| -> Vec<(String, String)> {
        let route = table.route_for_clients("TopicA").unwrap();
        let names = route.queue_datas.iter().filter(|queue| !permission::is_readable(queue.perm));
        assert!(names.clone().all(|queue| queue.write_queue_nums == 8));
        let names: Vec<&String> = names.map(|queue| &queue.broker_name).collect();
        let brokers = route.broker_datas.iter().filter(|it| names.contains(&&it.broker_name));
        brokers.map(|it| (it.broker_name.clone(), it.broker_addrs[&MASTER_ID].clone())).collect()
    };
    let named = |name: &str, address: &str| (name.to_owned(), address.to_owned());
    assert_eq!(written(&table), [named("g#1", "one"), named("g#2", "three")]);
    assert_eq!(
        table.route("TopicA").unwrap().broker_datas.len(),
        1,
        "the plain route has no write names"
    );
    table.note_silent("g", vec![1]);
    assert_eq!(written(&table), [named("g#1", "three"), named("g#2", "three")]);
    table.note_silent("g", vec![1, 3]);
    assert_eq!(written(&table), [named("g#1", "leader"), named("g#2", "leader")]);
    // After the leader dies, the number of write names is unchanged.
    table.connection_lost(1);
    assert_eq!(written(&table), [named("g#1", "one"), named("g#2", "three")]);
    table.connection_lost(3);
    assert_eq!(written(&table), [named("g#1", "one"), named("g#2", "one")]);
}

/// Returns a table with the DLedger group `g`, which has two write names.
fn group_with_write_names(topic_names: &[&str]) -> RouteTable {
    let mut table = RouteTable::new();
    for (id, address) in [(MASTER_ID, "leader"), (1, "one"), (2, "two")] {
        let replica = broker("g", id, address, id as u64);
        table.register(
            Registration { write_names: 2, topics: topics(topic_names), ..replica },
            at(0),
        );
    }
    table
}

#[test]
fn a_group_without_a_leader_keeps_its_writable_queues() {
    let mut table = group_with_write_names(&["TopicA"]);
    let route =
        |table: &RouteTable| Route::new("TopicA", &table.route_for_clients("TopicA").unwrap());
    let before = route(&table);
    table.note_silent("g", vec![1]);
    table.connection_lost(0);
    let after = route(&table);
    assert_eq!(after.publish, before.publish);
    assert_eq!((after.master("g"), after.writer("g")), (None, Some("two")));
    assert!(!table.clusters().broker_addr_table["g"].broker_addrs.contains_key(&MASTER_ID));
}

#[test]
fn write_names_repeat_every_queue_of_the_leader() {
    let route = group_with_write_names(&["TopicA"]).route_for_clients("TopicA").unwrap();
    let queues = route.queue_datas.iter();
    let queues: Vec<_> = queues
        .map(|it| (it.broker_name.as_str(), it.perm, it.write_queue_nums, it.read_queue_nums))
        .collect();
    assert_eq!(queues, [("g", 6, 8, 8), ("g#1", 2, 8, 0), ("g#2", 2, 8, 0)]);
}

#[test]
fn the_write_names_of_a_template_keep_its_read_count() {
    let mut table = RouteTable::new();
    let mut topics = topics(&["TBW102"]);
    topics.values_mut().for_each(|topic| topic.perm |= permission::INHERIT);
    table.register(Registration { write_names: 2, topics, ..broker("g", 0, "leader", 1) }, at(0));
    let route = Route::from_template("New", &table.route_for_clients("TBW102").unwrap(), 4);
    assert_eq!(route.publish.len(), 12);
}

/// Returns the real queue that a Java producer selects for each hash.
fn selected_queues(mut route: TopicRouteData) -> Vec<(String, u32)> {
    route.queue_datas.sort_by(|one, other| one.broker_name.cmp(&other.broker_name));
    let list = route.queue_datas.iter().flat_map(|queues| {
        let name = queues.broker_name.split('#').next().unwrap();
        (0..queues.write_queue_nums).map(move |id| (name.to_owned(), id))
    });
    list.cycle().take(100).collect()
}

#[test]
fn a_tools_route_has_only_real_names_and_moves_no_key() {
    let mut table = group_with_write_names(&["TopicA"]);
    for (names, queue_entries) in [(&["g"][..], 1), (&["g", "h"], 4)] {
        let route = table.route_for_tools("TopicA").unwrap();
        assert_eq!(Vec::from_iter(route.broker_datas.iter().map(|it| &it.broker_name)), names);
        assert_eq!(route.queue_datas.len(), queue_entries);
        let for_producers = table.route_for_clients("TopicA").unwrap();
        assert_eq!(selected_queues(route), selected_queues(for_producers));
        table.register(broker("h", MASTER_ID, "other", 9), at(0));
    }
}

#[test]
fn a_write_name_has_its_own_route_even_while_the_broker_is_drained() {
    let mut table = group_with_write_names(&["TopicA"]);
    table.change_write_permission("g", WritePermission::Wipe);
    let route = table.route_for_clients("g#2").unwrap();
    assert_eq!((route.broker_datas.len(), route.queue_datas.len()), (1, 1));
    assert_eq!(route.broker_datas[0].broker_name, "g#2");
    assert_eq!(route.broker_datas[0].broker_addrs[&MASTER_ID], "two");
    for unknown in ["g#0", "g#3", "g#", "g#01", "g#1#1", "h#1"] {
        assert_eq!(table.route_for_clients(unknown), None, "{unknown}");
    }
    assert_eq!(table.topics().topic_list, ["TopicA"]);
}

#[test]
fn topics_that_are_closed_to_producers_have_no_write_names() {
    let names = [message::topic::SCHEDULE, message::topic::SELF_TEST];
    let table = group_with_write_names(&names);
    for name in names {
        assert_eq!(table.route_for_clients(name).unwrap().broker_datas.len(), 1, "{name}");
    }
}

#[test]
fn the_master_with_the_later_epoch_wins() {
    let mut table = RouteTable::new();
    let leads = |address, connection, epoch| Registration {
        epoch: Some(epoch),
        ..broker("a", MASTER_ID, address, connection)
    };
    table.register(leads("old", 1, 4), at(0));
    assert_eq!(table.register(leads("new", 2, 7), at(1)).led_by, None);
    assert_eq!(table.register(leads("old", 1, 4), at(30)).led_by.as_deref(), Some("new"));
    assert_eq!(addresses(&table, "TopicA"), [(0, "new".to_owned())]);
    // Once the newer master is gone, the older master is accepted again.
    table.connection_lost(2);
    assert_eq!(table.register(leads("old", 1, 4), at(60)).led_by, None);
    assert_eq!(addresses(&table, "TopicA"), [(0, "old".to_owned())]);
}
