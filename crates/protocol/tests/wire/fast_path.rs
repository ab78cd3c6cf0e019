//! Checks that the fast path either agrees with the ordinary path or returns `None`.

use crate::any_bytes::look;
use crate::recorded::{conversations, unfold};
use crate::strategies::{command, send, serialize_type, text};
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use protocol::fast::{
    EndTransaction, LastReply, LastSend, PullCommit, SendForm, SendReply, SendRequest, SendView,
    encode_delayed_reply, encode_end_transaction, encode_half_reply, encode_send_reply,
    encode_send_request, end_transaction, half_reply_view, peek, pull_commit, pull_request_commit,
    send_reply_view, send_view,
};
use protocol::frame::{Frame, next_frame};
use protocol::header::{
    EndTransactionRequestHeader, PullMessageRequestHeader, SendMessageRequestHeader,
    SendMessageResponseHeader,
};
use protocol::{ExtFields, RemotingCommand, RequestCode, ResponseCode, SerializeType};

fn frame_of(command: &RemotingCommand) -> Frame {
    let mut bytes = BytesMut::new();
    command.encode(&mut bytes);
    next_frame(&mut bytes).expect("valid").expect("complete")
}

fn json(header: &str) -> Frame {
    Frame {
        serialize_type: SerializeType::Json,
        header: Bytes::copy_from_slice(header.as_bytes()),
        body: Bytes::new(),
    }
}

/// Asserts that a fast-path view matches the ordinary decoding of the same frame.
fn agrees(view: &SendView<'_>, frame: &Frame) -> Result<(), TestCaseError> {
    let command = frame.decode().expect("the ordinary path also decodes the frame");
    let header: SendMessageRequestHeader = command.header().expect("the header is complete");
    prop_assert_eq!(view.code, command.code);
    prop_assert_eq!(view.opaque, command.opaque);
    prop_assert_eq!(view.flag, command.flag);
    prop_assert_eq!(view.group, header.producer_group.as_bytes());
    prop_assert_eq!(view.topic, header.topic.as_bytes());
    prop_assert_eq!(view.default_topic, header.default_topic.as_bytes());
    prop_assert_eq!(view.default_topic_queue_nums, header.default_topic_queue_nums);
    prop_assert_eq!(view.queue_id, header.queue_id);
    prop_assert_eq!(view.sys_flag, header.sys_flag);
    prop_assert_eq!(i128::from(view.born_timestamp), i128::from(header.born_timestamp));
    prop_assert_eq!(view.message_flag, header.flag);
    prop_assert_eq!(view.properties, header.properties.as_bytes());
    prop_assert_eq!(view.reconsume_times, header.reconsume_times);
    prop_assert_eq!(view.unit_mode, header.unit_mode);
    prop_assert_eq!(view.max_reconsume_times, header.max_reconsume_times);
    let batch = header.batch || command.request_code() == RequestCode::SEND_BATCH_MESSAGE;
    prop_assert_eq!(view.batch, batch);
    let peeked = peek(frame).expect("peek accepts any fast-path send");
    prop_assert_eq!((peeked.code, peeked.opaque), (command.code, command.opaque));
    prop_assert!(!command.is_response());
    Ok(())
}

#[test]
fn recorded_sends_match_the_ordinary_path() {
    let (mut seen, mut signed) = (0, 0);
    for exchange in conversations() {
        let is_send = ["REQ SEND_MESSAGE(", "REQ SEND_MESSAGE_V2(", "REQ SEND_BATCH_MESSAGE("]
            .iter()
            .any(|label| exchange.label.starts_with(label));
        // Binary frames were recorded as JSON with whitespace, so re-encode them first.
        let frame = frame_of(&json(&exchange.header).decode().expect("valid"));
        let as_sent = json(&exchange.header);
        let mut scratch = Vec::new();
        if !is_send {
            assert_eq!(send_view(&as_sent, &mut scratch), None);
        } else {
            signed += u32::from(exchange.header.contains("Signature"));
            let frame = if exchange.header.contains("\"_bin\"") { frame } else { as_sent };
            let view = send_view(&frame, &mut scratch).expect("real sends use the fast path");
            agrees(&view, &frame).expect("agreement");
            seen += 1;
        }
    }
    assert!(seen >= 30 && signed >= 1, "{seen} {signed}");
}

#[test]
fn recorded_pull_commits_match_the_ordinary_path() {
    let mut seen = 0;
    for exchange in conversations() {
        let as_sent = json(&exchange.header);
        let is_pull = exchange.label.starts_with("REQ PULL_MESSAGE(");
        let is_any_pull = is_pull || exchange.label.starts_with("REQ LITE_PULL_MESSAGE(");
        let if_pull = pull_commit(&as_sent).filter(|_| is_any_pull);
        assert_eq!(pull_request_commit(&as_sent), if_pull, "{}", exchange.label);
        let Some(commit) = pull_commit(&as_sent).filter(|_| is_pull) else { continue };
        let command = as_sent.decode().expect("valid");
        let header: PullMessageRequestHeader = command.header().expect("complete");
        let expected = PullCommit {
            group: &header.consumer_group,
            topic: &header.topic,
            queue_id: header.queue_id,
            sys_flag: header.sys_flag,
            offset: header.commit_offset,
        };
        assert_eq!(commit, expected);
        seen += 1;
        // Repeat the check with a binary header.
        let binary = RemotingCommand { serialize_type: SerializeType::RocketMq, ..command };
        assert_eq!(pull_request_commit(&frame_of(&binary)), Some(expected));
        let response = RemotingCommand { flag: RemotingCommand::RESPONSE_FLAG, ..binary };
        assert_eq!(pull_request_commit(&frame_of(&response)), None);
    }
    assert!(seen >= 5, "{seen}");
}

#[test]
fn scanner_and_parser_agree_on_edge_cases() {
    let members = [
        r#""code":"007""#,
        r#""code":"-0""#,
        r#""code":true"#,
        r#""code":2147483648"#,
        r#""flag":"\u0031""#,
        r#""language":9"#,
        r#""language":"9""#,
        r#""language":"GO""#,
        r#""language":true"#,
        r#""remark":"""#,
        r#""remark":-5"#,
        r#""remark":"ä""#,
        r#""extFields":{}"#,
        r#""extFields":{"a":1,"b":false,"a":"x","":""}"#,
        r#""extFields":{"c":"\ud800"}"#,
    ];
    for (first, second) in members.iter().flat_map(|first| members.map(|second| (first, second))) {
        look(&json(&format!("{{{first},{second}}}")));
    }
    for count in [ExtFields::COUNT_MAX, ExtFields::COUNT_MAX + 1] {
        let fields: Vec<String> = (0..count).map(|name| format!("\"{name}\":1")).collect();
        look(&json(&format!("{{\"extFields\":{{{}}}}}", fields.join(","))));
    }
}

#[test]
fn unusual_sends_fall_back_to_the_ordinary_path() {
    let usual = &unfold(
        r#"{"code":310,"extFields":{"a":"g","b":"t","c":"d","d":"4","e":"0","f":"0","g":"1",
        "h":"0","i":"k\u0001v","j":"0","k":"false"},"flag":0,"language":"JAVA","opaque":1,
        "version":409}"#,
    );
    let mut scratch = Vec::new();
    let view_of = |text: &str, scratch: &mut Vec<u8>| send_view(&json(text), scratch).is_some();
    assert!(view_of(usual, &mut scratch));
    assert!(view_of(&format!("{usual}\n"), &mut scratch));
    let unusual = [
        ("\"a\":\"g\"", "\"a\":\"g\",\"a\":\"g\""),
        ("\"opaque\":1", "\"opaque\":1,\"opaque\":2"),
        ("\"extFields\":{", "\"extFields\":{},\"extFields\":{"),
        ("\"b\":\"t\"", "\"b\":\"\\u0074\""),
        ("\"b\":\"t\"", "\"b\":null"),
        ("\"b\":\"t\",", ""),
        ("\"b\":\"t\"", "\"topic\":\"t\""),
        ("\"a\":\"g\"", "\"a\":\"g\",\"SecretKey\":\"x\""),
        ("\"e\":\"0\"", "\"e\":\"4294967296\""),
        ("\"e\":\"0\"", "\"e\":1.0"),
        ("\"e\":\"0\"", "\"e\":01"),
        ("\"g\":\"1\"", "\"g\":\"-1\""),
        ("\"k\":\"false\"", "\"k\":\"yes\""),
        ("\\u0001", "\\n"),
        ("\\u0001", "\\q"),
        ("\\u0001", "\u{1}"),
        ("\\u0001", "\\u000"),
        ("\"flag\":0", "\"flag\":1"),
        ("\"flag\":0", "\"flag\":\"0\""),
        ("\"code\":310", "\"code\":10"),
        ("\"code\":310", "\"code\":11"),
        ("\"version\":409", "\"version\":\"x\""),
        ("\"version\":409", "\"version\":409,\"more\":1"),
        ("\"version\":409}", "\"version\":409} x"),
        ("\"version\":409}", "\"version\":409"),
        ("\"flag\":0", "\"flag\":0 0"),
        ("\"flag\"", "\u{c}\"flag\""),
    ];
    for (part, instead) in unusual {
        assert!(usual.contains(part));
        let text = usual.replace(part, instead);
        assert!(!view_of(&text, &mut scratch), "{text}");
    }
}

#[test]
fn spaced_and_signed_sends_use_the_fast_path() {
    let compact = |number: u32| {
        unfold(&format!(
            r#"{{"code":310,"extFields":{{"a":"g","b":"t{number}","c":"d","d":4,"e":"{number}","f":"0",
            "g":"1","h":"0","i":"k\u0001v","AccessKey":"k","Signature":"{number}+/="}},"flag":0,
            "opaque":{number},"version":409}}"#,
        ))
    };
    for (colon, comma, edge) in [(":", ",", ""), (": ", ", ", ""), (" : ", "\t,\r\n  ", "\n ")] {
        let mut last = LastSend::default();
        for number in [1, 22, 333] {
            let text = compact(number).replace(':', colon).replace(',', comma);
            let text = text.replace('{', &format!("{edge}{{{edge}"));
            let frame = json(&text.replace('}', &format!("{edge}}}{edge}")));
            look(&frame);
            agrees(&last.view(&frame).expect("the send uses the fast path"), &frame).unwrap();
        }
    }
}

#[test]
fn error_responses_fall_back_to_the_ordinary_path() {
    let request = RemotingCommand::request_without_header(RequestCode::SEND_MESSAGE_V2);
    let refused = RemotingCommand::response_to(&request, ResponseCode::SYSTEM_BUSY)
        .with_remark("[OVERLOAD]\n");
    let frame = frame_of(&refused);
    assert_eq!(send_reply_view(&frame), None);
    assert_eq!(peek(&frame).expect("usual").code, 2);
    let bare = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
    assert_eq!(send_reply_view(&frame_of(&bare)), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn a_view_agrees_with_the_ordinary_decode(command in send()) {
        let frame = frame_of(&command);
        let mut scratch = vec![7; 3];
        if let Some(view) = send_view(&frame, &mut scratch) {
            agrees(&view, &frame)?;
        }
    }

    #[test]
    fn typical_sends_always_use_the_fast_path(
        topic in "[a-zA-Z0-9_%|-]{1,20}",
        properties in "([A-Z_]{1,8}\u{1}([ -!#-\\[\\]-~]|中){1,12}\u{2}){0,5}",
        opaque in any::<i32>(),
        kind in serialize_type(),
    ) {
        let header = SendMessageRequestHeader {
            topic: topic.clone(), properties, born_timestamp: 1_795_166_224_227, queue_id: -1,
            ..SendMessageRequestHeader::default()
        };
        for code in [RequestCode::SEND_MESSAGE, RequestCode::SEND_MESSAGE_V2] {
            let mut command = RemotingCommand::request(code, &header);
            (command.opaque, command.serialize_type) = (opaque, kind);
            let frame = frame_of(&command);
            let mut scratch = Vec::new();
            let view = send_view(&frame, &mut scratch).expect("the send uses the fast path");
            agrees(&view, &frame)?;
        }
    }

    #[test]
    fn end_transaction_matches_the_ordinary_path(
        texts in (text(), text(), proptest::option::of(text())),
        offsets in (-1..1i64 << 59, -1..1i64 << 59), commit_or_rollback in any::<i32>(),
        checked in any::<bool>(),
        opaque in any::<i32>(), oneway in any::<bool>(), kind in serialize_type(),
    ) {
        let (producer_group, msg_id, transaction_id) = texts;
        let header = EndTransactionRequestHeader {
            producer_group, tran_state_table_offset: offsets.0, commit_log_offset: offsets.1,
            commit_or_rollback, from_transaction_check: checked, msg_id, transaction_id,
            topic: None, broker_name: Some("broker-a".to_owned()),
        };
        let mut command = RemotingCommand::request(RequestCode::END_TRANSACTION, &header);
        (command.opaque, command.serialize_type) = (opaque, kind);
        let command = if oneway { command.into_oneway() } else { command };
        let frame = frame_of(&command);
        let plain = |text: &str| text.bytes().all(|byte| byte >= b' ' && !b"\"\\".contains(&byte));
        let seen = end_transaction(&frame);
        prop_assert!(seen.is_some() || !plain(&header.producer_group) || !plain(&header.msg_id));
        if let Some(seen) = seen {
            prop_assert_eq!((seen.opaque, seen.flag & 2 != 0), (opaque, oneway));
            prop_assert_eq!(seen.group, &header.producer_group);
            prop_assert_eq!(seen.unique_key, &header.msg_id);
            prop_assert_eq!((seen.queue_offset, seen.physical), offsets);
            prop_assert_eq!(seen.decision, i64::from(commit_or_rollback));
        }
        let written = EndTransaction {
            opaque, flag: if oneway { 2 } else { 0 }, group: &header.producer_group,
            queue_offset: offsets.0, physical: offsets.1, decision: i64::from(commit_or_rollback),
            unique_key: &header.msg_id,
        };
        let mut bytes = BytesMut::new();
        encode_end_transaction(&written, kind, &mut bytes);
        let header = EndTransactionRequestHeader {
            from_transaction_check: false, transaction_id: None, broker_name: None, ..header.clone()
        };
        let ordinary = RemotingCommand::request(RequestCode::END_TRANSACTION, &header);
        let ordinary = RemotingCommand { opaque, serialize_type: kind, ..ordinary };
        let ordinary = if oneway { ordinary.into_oneway() } else { ordinary };
        let mut wanted = BytesMut::new();
        ordinary.encode(&mut wanted);
        prop_assert_eq!(&bytes, &wanted);
    }

    #[test]
    fn peek_agrees_on_any_command(command in command()) {
        if let Some(peeked) = peek(&frame_of(&command)) {
            prop_assert_eq!(peeked.code, command.code);
            prop_assert_eq!(peeked.opaque, command.opaque);
            prop_assert_eq!(peeked.flag, command.flag);
        }
    }

    #[test]
    fn fast_response_encoding_matches_the_ordinary_path(
        opaque in any::<i32>(), stored in 0..4usize, queue_id in 0..i32::MAX.unsigned_abs(),
        queue_offset in 0..1u64 << 62, region in text(), trace_on in any::<bool>(),
        kind in serialize_type(), message_id in "([0-9A-F]{32},?){1,3}",
        extra in proptest::option::of((any::<bool>(), text())),
    ) {
        let stored = [
            ResponseCode::SUCCESS,
            ResponseCode::FLUSH_DISK_TIMEOUT,
            ResponseCode::SLAVE_NOT_AVAILABLE,
            ResponseCode::FLUSH_SLAVE_TIMEOUT,
        ][stored];
        let reply = SendReply {
            opaque, serialize_type: kind, code: stored, message_id: &message_id, queue_id,
            queue_offset, region: &region, trace_on,
        };
        let mut bytes = BytesMut::from(&b"before"[..]);
        let (mut transaction_id, mut recall_handle) = (None, None);
        match extra {
            Some((true, id)) => {
                encode_half_reply(&reply, &id, &mut bytes);
                transaction_id = Some(id);
            }
            Some((false, handle)) => {
                encode_delayed_reply(&reply, &handle, &mut bytes);
                recall_handle = Some(handle);
            }
            None => encode_send_reply(&reply, &mut bytes),
        }

        let mut request = RemotingCommand::request_without_header(RequestCode::SEND_MESSAGE_V2);
        (request.opaque, request.serialize_type) = (opaque, kind);
        let header = SendMessageResponseHeader {
            msg_id: message_id.clone(), queue_id: i32::try_from(queue_id).expect("positive"),
            queue_offset: i64::try_from(queue_offset).expect("positive"), transaction_id,
            region: Some(region.clone()), trace_on: Some(trace_on),
        };
        let mut ordinary = RemotingCommand::response_to(&request, stored).with_header(&header);
        if let Some(handle) = recall_handle {
            ordinary.ext_fields.insert("recallHandle", handle);
        }
        let mut wanted = BytesMut::from(&b"before"[..]);
        ordinary.encode(&mut wanted);
        prop_assert_eq!(&bytes, &wanted);

        let frame = frame_of(&ordinary);
        let view = send_reply_view(&frame);
        prop_assert!(view.is_none_or(|view| view == (opaque, stored, queue_id, queue_offset)));
        let plain = region.bytes().all(|byte| byte >= b' ');
        prop_assert!(view.is_some() || !plain || queue_offset >= 1_000_000_000_000_000_000);
        let half = half_reply_view(&frame);
        let seen = (opaque, message_id.as_str(), i64::try_from(queue_offset).expect("positive"));
        prop_assert!(half.is_none_or(|half| half == seen && stored == ResponseCode::SUCCESS));
        prop_assert_eq!(half.is_some(), view.is_some() && stored == ResponseCode::SUCCESS);
    }

    #[test]
    fn fast_request_encoding_matches_the_ordinary_path(
        names in (text(), text(), text(), text(), text()),
        numbers in any::<[i32; 6]>(),
        born in 0..1u64 << 62, oneway in any::<bool>(), batch in any::<bool>(),
        kind in serialize_type(), body in prop::collection::vec(any::<u8>(), 0..50),
    ) {
        let request = SendRequest {
            opaque: numbers[0], oneway, serialize_type: kind, group: &names.0, topic: &names.1,
            default_topic: &names.2, default_topic_queue_nums: numbers[1], queue_id: numbers[2],
            sys_flag: numbers[3], born_timestamp: born, message_flag: numbers[4],
            properties: &names.3, reconsume_times: numbers[5], batch, broker_name: &names.4,
            body: &body,
        };
        let mut bytes = BytesMut::new();
        encode_send_request(&request, &mut bytes);

        let code =
            if batch { RequestCode::SEND_BATCH_MESSAGE } else { RequestCode::SEND_MESSAGE_V2 };
        let header = SendMessageRequestHeader {
            producer_group: names.0.clone(), topic: names.1.clone(),
            default_topic: names.2.clone(), default_topic_queue_nums: numbers[1],
            queue_id: numbers[2], sys_flag: numbers[3],
            born_timestamp: i64::try_from(born).expect("positive"), flag: numbers[4],
            properties: names.3.clone(), reconsume_times: numbers[5], unit_mode: false,
            max_reconsume_times: None, batch, broker_name: Some(names.4.clone()),
        };
        let mut ordinary = RemotingCommand::request(code, &header).with_body(body.clone());
        (ordinary.opaque, ordinary.serialize_type) = (numbers[0], kind);
        let ordinary = if oneway { ordinary.into_oneway() } else { ordinary };
        let mut wanted = BytesMut::new();
        ordinary.encode(&mut wanted);
        prop_assert_eq!(bytes, wanted);
    }
}

/// Generates a sequence of headers for one connection by sampling `few` and occasionally mutating a
/// byte.
fn headers(few: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<Frame>> {
    let change = prop_oneof![
        3 => Just(None),
        1 => (any::<prop::sample::Index>(), prop::sample::select(b"\"\\,:{}-0019x \xe4u\n".to_vec()))
            .prop_map(Some),
    ];
    let one = (prop::sample::select(few), change, any::<bool>());
    let frame = one.prop_map(|(mut header, change, inserts)| {
        if let Some((at, byte)) = change {
            let at = at.index(header.len());
            if inserts { header.insert(at, byte) } else { header[at] = byte }
        }
        Frame { serialize_type: SerializeType::Json, header: header.into(), body: Bytes::new() }
    });
    prop::collection::vec(frame, 1..20)
}

/// Returns the recorded send requests or send responses, plus variants with different values.
fn recorded(is_response: bool) -> Vec<Vec<u8>> {
    let mut found: Vec<Vec<u8>> = Vec::new();
    for exchange in conversations() {
        let frame = json(&exchange.header);
        let is_wanted = match is_response {
            true => send_reply_view(&frame).is_some(),
            false => send_view(&frame, &mut Vec::new()).is_some(),
        };
        if is_wanted {
            let header = exchange.header.clone();
            found.push(header.replace("\"opaque\":1", "\"opaque\":7123").into_bytes());
            found.push(header.replace("\"0\"", "\"15\"").into_bytes());
            found.push(header.replace("\"g\":\"17", "\"g\":\"9").into_bytes());
            found.push(header.into_bytes());
        }
    }
    assert!(found.len() > 40, "{}", found.len());
    found
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn send_decoding_is_independent_of_earlier_frames(frames in headers(recorded(false))) {
        let mut last = LastSend::default();
        for frame in &frames {
            let mut scratch = Vec::new();
            prop_assert_eq!(last.view(frame), send_view(frame, &mut scratch));
        }
    }

    #[test]
    fn a_header_decodes_the_same_by_scan_and_by_parser(
        frames in headers(conversations().into_iter().map(|it| it.header.into_bytes()).collect()),
    ) {
        frames.iter().for_each(look);
    }

    #[test]
    fn response_decoding_is_independent_of_earlier_frames(frames in headers(recorded(true))) {
        let mut last = LastReply::default();
        for frame in &frames {
            prop_assert_eq!(last.view(frame), send_reply_view(frame));
        }
    }

    #[test]
    fn template_encoding_matches_direct_encoding(
        messages in prop::collection::vec((any::<(i32, i32)>(), 0..1u64 << 62, text()), 1..5),
        names in (text(), text()), batch in any::<bool>(), kind in serialize_type(),
    ) {
        let request = |((opaque, queue_id), born_timestamp, properties)| SendRequest {
            opaque, queue_id, born_timestamp, properties, batch, serialize_type: kind, oneway: false,
            group: &names.0, topic: &names.1, default_topic: "TBW102", default_topic_queue_nums: 4,
            sys_flag: 0, message_flag: 0, reconsume_times: 0, broker_name: "b", body: b"body",
        };
        let requests: Vec<_> =
            messages.iter().map(|(ids, born, properties)| request((*ids, *born, properties))).collect();
        let form = SendForm::new(&requests[0]);
        prop_assert_eq!(form.is_some(), kind == SerializeType::Json);
        if let Some(mut form) = form {
            for request in &requests {
                let (mut with, mut without) = (BytesMut::new(), BytesMut::new());
                form.encode(request, &mut with);
                encode_send_request(request, &mut without);
                prop_assert_eq!(with, without);
            }
        }
    }
}
