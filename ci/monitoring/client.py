"""A remoting client that sends single requests, so that a case can act as a faulty consumer."""

import json
import socket
import struct
import time

from benchmarks.servers import Failed

TOPIC = "Orders"
GROUP = "billing"

SEND_MESSAGE = 10
PULL_MESSAGE = 11
UPDATE_CONSUMER_OFFSET = 15
UPDATE_AND_CREATE_TOPIC = 17
HEART_BEAT = 34
UNREGISTER_CLIENT = 35
LOCK_BATCH_MQ = 41
SET_QUOTA = 330_070
# SUCCESS, PULL_NOT_FOUND and PULL_RETRY_IMMEDIATELY.
ACCEPTED_CODES = (0, 19, 20)
RESPONSE_FLAG = 1
HAS_SUBSCRIPTION_FLAG = 4


class Client:
    """One connection, which uses queue 0. The tag is `*` or one letter."""

    def __init__(self, port: int, tag: str, topic: str = TOPIC, group: str = GROUP) -> None:
        with socket.create_connection(("127.0.0.1", port), timeout=30) as connection:
            self.stream = connection.makefile("rwb")
            self.id = f"consumer@{connection.getsockname()[1]}"
        self.tag = tag
        self.topic = topic
        self.group = group

    def call(self, code: int, body: bytes = b"", **fields: object) -> dict[str, str]:
        """Returns the fields of the response."""
        strings = {name: str(value) for name, value in fields.items()}
        request = {"code": code, "language": "JAVA", "version": 401, "opaque": 1, "flag": 0, "extFields": strings}
        header = json.dumps(request).encode()
        self.stream.write(struct.pack(">II", 4 + len(header) + len(body), len(header)) + header + body)
        self.stream.flush()
        while prefix := self.stream.read(8):
            frame_len, header_len = struct.unpack(">II", prefix)
            response = json.loads(self.stream.read(frame_len - 4)[:header_len])
            if response["flag"] & RESPONSE_FLAG:
                if response["code"] not in ACCEPTED_CODES:
                    raise Failed(f"request {code} failed: {response}")
                return dict(response.get("extFields") or {})
        raise Failed(f"request {code} failed: the broker closed the connection")

    def send(self, body: bytes = b"order", topic: str = TOPIC, **properties: object) -> None:
        self.call(
            SEND_MESSAGE,
            body,
            producerGroup="shop",
            topic=topic,
            defaultTopic="TBW102",
            defaultTopicQueueNums=1,
            queueId=0,
            sysFlag=0,
            flag=0,
            bornTimestamp=int(time.time() * 1000),
            properties="".join(f"{name}\1{value}\2" for name, value in properties.items()),
        )

    def subscribe(self, consume_type: str = "CONSUME_PASSIVELY") -> None:
        tags = [] if self.tag == "*" else [self.tag]
        subscription = {
            "topic": self.topic,
            "subString": self.tag,
            "expressionType": "TAG",
            "subVersion": 1,
            "tagsSet": tags,
            "codeSet": [ord(tag) for tag in tags],
        }
        consumer = {
            "groupName": self.group,
            "consumeType": consume_type,
            "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": [subscription],
        }
        self.call(HEART_BEAT, json.dumps({"clientID": self.id, "consumerDataSet": [consumer]}).encode())

    def unsubscribe(self) -> None:
        """Leaves the group. The broker could notice a closed connection only after a later request."""
        self.call(UNREGISTER_CLIENT, clientID=self.id, consumerGroup=self.group)

    def lock(self) -> None:
        queue = {"topic": self.topic, "brokerName": "broker-a", "queueId": 0}
        self.call(
            LOCK_BATCH_MQ, json.dumps({"consumerGroup": self.group, "clientId": self.id, "mqSet": [queue]}).encode()
        )

    def set_quota(self, send_messages: int) -> None:
        """Sets the topic's quota on this broker only."""
        self.call(SET_QUOTA, json.dumps({"kind": "topic", "name": self.topic, "sendMessages": send_messages}).encode())

    def propose_retention(self, retention: str) -> None:
        """Sets the topic's retention without confirming a loss."""
        self.call(
            UPDATE_AND_CREATE_TOPIC,
            topic=self.topic,
            defaultTopic="TBW102",
            readQueueNums=1,
            writeQueueNums=1,
            perm=6,
            topicFilterType="SINGLE_TAG",
            attributes=f"+reserve.time={retention}",
            retentionConfirmed="false",
        )

    def pull(self, offset: int) -> None:
        self.fetch(offset)

    def consume(self, offset: int) -> None:
        """Pulls, and commits the offset that the broker returns."""
        self.commit(int(self.fetch(offset)["nextBeginOffset"]))

    def fetch(self, offset: int) -> dict[str, str]:
        return self.call(
            PULL_MESSAGE,
            consumerGroup=self.group,
            topic=self.topic,
            queueId=0,
            queueOffset=offset,
            maxMsgNums=32,
            sysFlag=HAS_SUBSCRIPTION_FLAG,
            commitOffset=0,
            suspendTimeoutMillis=0,
            subscription=self.tag,
            subVersion=1,
            expressionType="TAG",
        )

    def commit(self, offset: int) -> None:
        self.call(UPDATE_CONSUMER_OFFSET, consumerGroup=self.group, topic=self.topic, queueId=0, commitOffset=offset)
