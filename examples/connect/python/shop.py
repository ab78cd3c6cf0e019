"""Sends one message with the gRPC SDK, and consumes until it is stopped.

Requires rocketmq-python-client 5.1.2, and the cluster's CA in GRPC_DEFAULT_SSL_ROOTS_FILE_PATH.
"""

import os

from rocketmq import ClientConfiguration, Credentials, FilterExpression, Message, Producer, SimpleConsumer

account = Credentials(os.environ["ACCESS_KEY"], os.environ["SECRET_KEY"])
config = ClientConfiguration(os.environ["GRPC_ADDR"], account, request_timeout=10)

producer = Producer(config, ["shop_events"], tls_enable=True)
producer.startup()
try:
    message = Message()
    message.topic = "shop_events"
    message.body = b"hello"
    print("sent", producer.send(message).message_id)
finally:
    producer.shutdown()

consumer = SimpleConsumer(config, "shop_workers", {"shop_events": FilterExpression("*")}, tls_enable=True)
consumer.startup()
try:
    while True:
        for received in consumer.receive(max_message_num=16, invisible_duration=30):
            print("received", received.message_id, received.body.decode())
            consumer.ack(received)
finally:
    consumer.shutdown()
