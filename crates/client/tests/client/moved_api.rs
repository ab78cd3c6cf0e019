//! Checks the released items that are now re-exported from `protocol`, which `ci/semver` cannot follow.

use std::collections::BTreeMap;
use std::io;

use hotfire_client::route::{MASTER_ID, Route};
use hotfire_client::{BodyPrefix, body_prefix};
use message::MessageExt;
use protocol::body::TopicRouteData;

const _: fn(&MessageExt, usize) -> io::Result<BodyPrefix> = body_prefix;
const _: fn(BodyPrefix) -> (bytes::Bytes, bool) = |it| (it.bytes, it.is_complete);
const _: fn(&str, &TopicRouteData) -> Route = Route::new;
const _: fn(&str, &TopicRouteData, u32) -> Route = Route::from_template;

#[test]
fn route_keeps_its_released_fields_and_methods() {
    let brokers = BTreeMap::from([("a".into(), BTreeMap::from([(MASTER_ID, "host:1".into())]))]);
    let route = Route { publish: Vec::new(), subscribe: Vec::new(), brokers };
    assert_ne!(route.clone(), Route::default());
    assert_eq!((route.master("a"), route.reader("a", 1)), (Some("host:1"), Some("host:1")));
    assert_eq!((route.real_name("a"), route.is_write_name("a")), ("a", false));
    assert!(route.broker_names().eq(["a"]) && route.addresses().eq(["host:1"]));
}
