"""Tests the Python client, a ctypes wrapper of the C++ client 1.x, against a running broker."""

import os
import sys
import threading
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from rocketmq.client import Message, Producer, PullConsumer, PushConsumer, SendStatus
from rocketmq.exceptions import RocketMQException
from rocketmq.ffi import MessageModel

namesrv = sys.argv[1]
run = format(int(time.time() * 1000), 'x')
topic = 'InteropPython_' + run
# The first retry uses delay level 3 and the second uses level 4, as configured in ci/interop/run.
retries = [1, 2]
passed = failed = 0
counts = threading.Lock()  # some checks run concurrently


def check(name, body):
    global passed, failed
    start = time.time()
    try:
        body()
    except Exception:
        with counts:
            failed += 1
            print('FAILED  %s: %s' % (name, traceback.format_exc()))
        return
    with counts:
        passed += 1
        print('ok      %-46s %5d ms' % (name, (time.time() - start) * 1000), flush=True)


class Consumer(PushConsumer):
    """Returns RECONSUME_LATER when the listener raises IntentionalFailure. The package itself lets exceptions
    escape from the callback, which leaves the value returned to C++ undefined."""

    def _register_callback(self, callback):
        def answer(consumer, message):
            try:
                return callback(consumer, message)
            except IntentionalFailure:
                return 1
        super()._register_callback(answer)


class IntentionalFailure(Exception):
    pass


class Listener:
    """A push consumer that records each delivery as (body, attempt, time)."""

    def __init__(self, group, topic, tag='*', fails=lambda message: False, **options):
        self.got = []
        self.fails = fails
        self.consumer = Consumer(group + run, **options)
        self.consumer.set_namesrv_addr(namesrv)
        # Consumers of one group in the same process need distinct instance names.
        self.consumer.set_instance_name('%s%s-%d' % (group, run, time.time_ns()))
        self.consumer.subscribe(topic, self.listen, tag)
        self.consumer.start()

    def listen(self, message):
        body = message.body.decode()
        if (message.keys.decode(), message['colour'].decode()) != ('key-' + body, 'röd ' + body):
            body = 'wrong properties of ' + body
        self.got.append((body, message.reconsume_times, time.time()))
        if self.fails(message):
            raise IntentionalFailure

    def bodies(self):
        return [body for body, _, _ in self.got if not body.startswith('probe')]

    def wait(self, expected, linger=0.5):
        """Waits for the expected bodies, and then briefly for unexpected ones."""
        for _ in range(600):
            if len(self.bodies()) >= len(expected):
                break
            time.sleep(0.1)
        time.sleep(linger)
        came, expected = Counter(self.bodies()), Counter(expected)
        assert came == expected, 'missing: %s; not expected: %s' % (expected - came, came - expected)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.consumer.shutdown()


def message(topic, body, tag='TagA'):
    result = Message(topic)
    result.set_body(body)
    result.set_keys('key-' + body)
    result.set_tags(tag)
    result.set_property('colour', 'röd ' + body)
    return result


def finish():
    print('%d passed, %d failed' % (passed, failed), flush=True)
    # Exit without running the destructors of the C++ library.
    os._exit(min(failed, 1))


def with_account(secret, accepted):
    """Sends with credentials to a broker that has access control enabled."""
    shop = Producer('shop' + secret)
    shop.set_namesrv_addr(namesrv)
    shop.set_session_credentials('the-shop', secret, '')
    shop.start()
    try:
        came = shop.send_sync(message('Orders', 'bought')).status
    except RocketMQException as error:
        # The C++ client hides the rejection: it tries each queue and then reports a missing route.
        came = error
    assert (came == SendStatus.OK) == accepted, came


if sys.argv[2:] == ['accounts']:
    check('secret key 12345678', lambda: with_account('12345678', True))
    check('secret key 87654321', lambda: with_account('87654321', False))
    finish()

producer = Producer('producer' + run)
producer.set_namesrv_addr(namesrv)
producer.start()
sent, tagged = [], []


def next_messages(kind, count):
    for i in range(count):
        body = '%s-%d' % (kind, i)
        sent.append(body)
        if i % 2 == 0:
            tagged.append(body)
        yield message(topic, body, 'TagB' if i % 2 else 'TagA')


def send_all(topic, kind, count):
    bodies = ['%s-%d' % (kind, i) for i in range(count)]
    for body in bodies:
        assert producer.send_sync(message(topic, body)).status == SendStatus.OK
    return bodies


def sync():
    for one in next_messages('sync', 500):
        assert producer.send_sync(one).status == SendStatus.OK


def asynchronous():
    results, messages = [], list(next_messages('async', 100))
    for one in messages:
        producer.send_async(one, lambda result: results.append(result.status), results.append)
    for _ in range(300):
        if len(results) == len(messages):
            break
        time.sleep(0.1)
    assert results == [SendStatus.OK] * len(messages), results


def oneway():
    for one in next_messages('oneway', 50):
        producer.send_oneway(one)


def batch():
    assert producer.send_batch(list(next_messages('batch', 20))).status == SendStatus.OK


def consume():
    with Listener('push', topic) as listener:
        listener.wait(sent)


def consume_tag():
    with Listener('tagged', topic, 'TagA') as listener:
        listener.wait(tagged)


def progress():
    where = topic + '_progress'
    for kind in 'before', 'after':
        bodies = send_all(where, kind, 20)
        with Listener('progress', where) as listener:
            listener.wait(bodies)


def orderly():
    where = topic + '_orderly'
    send_all(where, 'first', 1)
    expected = {}
    for i in range(40):
        body = 'orderly%d-%d' % (i % 4, i)
        assert producer.send_orderly(message(where, body), i % 4).status == SendStatus.OK
        expected.setdefault(body[:8], []).append(body)
    with Listener('orderly', where, orderly=True) as listener:
        listener.wait(['first-0'] + sum(expected.values(), []))
        for queue, bodies in expected.items():
            came = [body for body in listener.bodies() if body.startswith(queue)]
            assert came == bodies, came


def pull():
    where = topic + '_pull'
    bodies = send_all(where, 'pull', 40)
    compressed = message(where, 'long')
    compressed.set_body('long ' * 20000)
    assert producer.send_sync(compressed).status == SendStatus.OK
    bodies.append('long ' * 20000)
    consumer = PullConsumer('pull' + run)
    consumer.set_namesrv_addr(namesrv)
    consumer.start()
    # These pulls do not wait, and a broker adds a message to its queue after it has acknowledged the send.
    came = []
    for _ in range(600):
        came += [one.body.decode() for one in consumer.pull(where)]
        if len(came) >= len(bodies):
            break
        time.sleep(0.1)
    consumer.shutdown()
    assert sorted(came) == sorted(bodies), [one[:20] for one in came]


def broadcast():
    where = topic + '_broadcast'
    send_all(where, 'probe', 1)
    members = [Listener('broadcast', where, message_model=MessageModel.BROADCASTING) for _ in range(2)]
    # A new consumer starts at the end of each queue, so send probes until both are receiving.
    for _ in range(300):
        if all(member.got for member in members):
            break
        send_all(where, 'probe', 4)
        time.sleep(0.1)
    bodies = send_all(where, 'broadcast', 20)
    for member in members:
        with member:
            member.wait(bodies)


def delayed():
    where = topic + '_levels'
    due = {}
    for level, seconds in (18, 3), (2, 2), (1, 1):
        for i in range(5):
            body = 'level%d-%d' % (level, i)
            one = message(where, body)
            one.set_delay_time_level(level)
            due[body] = time.time() + seconds
            assert producer.send_sync(one).status == SendStatus.OK
    with Listener('levels', where) as listener:
        listener.wait(list(due))
        for body, _, at in listener.got:
            # The server's clock has millisecond resolution.
            assert at > due[body] - 0.001, '%s arrived %f s early' % (body, due[body] - at)


def fails(group, attempts, failures):
    """Sends a message whose listener fails `failures` times, and returns its `attempts` deliveries.

    Only one message is sent. When a message in a batch fails, the C++ client fails the whole batch without
    passing the remaining messages to the listener."""
    where = topic + '_' + group
    send_all(where, 'first', 1)
    # The group's first heartbeat creates its retry topic, so the next consumer finds that topic at startup.
    with Listener(group, where) as listener:
        listener.wait(['first-0'])
    send_all(where, group, 1)
    with Listener(group, where, fails=lambda message: message.reconsume_times < failures) as listener:
        listener.wait([group + '-0'] * attempts, linger=2)
        return listener.got


def fails_twice():
    got = fails('again', 3, 2)
    assert [times for _, times, _ in got] == [0, 1, 2], got
    for pause, (_, _, before), (_, _, after) in zip(retries, got, got[1:]):
        # The server's clock has millisecond resolution.
        assert after - before > pause - 0.001, got


def always_fails():
    """The message is dead-lettered after the group's default of 16 retries, which this client cannot change."""
    fails('dead', 17, 17)
    with Listener('reader-of-dead', '%DLQ%dead' + run) as listener:
        listener.wait(['dead-0'])


for name, body in [
    ('sync send of 500', sync),
    ('async send of 100', asynchronous),
    ('oneway send of 50', oneway),
    # RocketMQ stores this client's batch as a single message.
    *([] if os.environ.get('SERVER') else [('batch of 20', batch)]),
    ('push consumer', consume),
    ('push consumer of one tag', consume_tag),
]:
    check(name, body)
with ThreadPoolExecutor(16) as all_at_once:
    for name, body in [
        ('offsets are committed', progress),
        ('orderly sends, orderly consumer', orderly),
        ('pull consumer, a compressed message', pull),
        ('broadcast to two consumers', broadcast),
        ('delayed sends by level', delayed),
        ('a listener that fails twice', fails_twice),
        ('a listener that always fails: a dead letter', always_fails),
    ]:
        all_at_once.submit(check, name, body)
producer.shutdown()
finish()
