package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/admin"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// The first retry uses delay level 3 and the second uses level 4, as configured in ci/interop/run.
const (
	firstRetry  = time.Second
	secondRetry = 2 * time.Second
	// How long to wait for unexpected redeliveries.
	linger = 1500 * time.Millisecond
)

type delivery struct {
	at    time.Time
	times int32
	topic string
	keys  string
}

// The deliveries that a listener received, by body and in order.
type deliveries struct {
	sync.Mutex
	byBody map[string][]delivery
	order  []string
}

func newDeliveries() *deliveries { return &deliveries{byBody: map[string][]delivery{}} }

func (d *deliveries) add(msg *primitive.MessageExt) {
	d.Lock()
	defer d.Unlock()
	body := string(msg.Body)
	d.byBody[body] = append(d.byBody[body], delivery{time.Now(), msg.ReconsumeTimes, msg.Topic, msg.GetKeys()})
	d.order = append(d.order, fmt.Sprintf("%s/%d", body, msg.ReconsumeTimes))
}

func (d *deliveries) count() int {
	d.Lock()
	defer d.Unlock()
	return len(d.order)
}

func (d *deliveries) await(expected int) error {
	for i := 0; i < 900 && d.count() < expected; i++ {
		time.Sleep(100 * time.Millisecond)
	}
	if d.count() >= expected {
		time.Sleep(linger)
	}
	if d.count() != expected {
		return fmt.Errorf("received %d messages instead of %d: %v", d.count(), expected, d.order)
	}
	return nil
}

// Checks that each message was delivered unchanged `attempts` times, and that no retry was early.
func (d *deliveries) check(topic string, bodies []string, attempts int) error {
	for _, body := range bodies {
		got := d.byBody[body]
		if len(got) != attempts {
			return fmt.Errorf("%s was delivered %d times instead of %d: %v", body, len(got), attempts, d.order)
		}
		for i, one := range got {
			if one.times != int32(i) || one.topic != topic || one.keys != "key-"+body {
				return fmt.Errorf("attempt %d of %s is %+v", i, body, one)
			}
			if i > 0 {
				pause := []time.Duration{firstRetry, secondRetry}[i-1]
				// The server's clock has millisecond resolution.
				if waited := one.at.Sub(got[i-1].at); waited < pause-time.Millisecond {
					return fmt.Errorf("attempt %d of %s arrived after %v instead of %v", i, body, waited, pause)
				}
			}
		}
	}
	return nil
}

type listener = func(context.Context, ...*primitive.MessageExt) (consumer.ConsumeResult, error)

func start(group, topic string, listen listener, options ...consumer.Option) (rocketmq.PushConsumer, error) {
	return startWith(consumer.MessageSelector{}, group, topic, listen, options...)
}

func startWith(selector consumer.MessageSelector, group, topic string, listen listener, options ...consumer.Option) (rocketmq.PushConsumer, error) {
	if err := awaitRoute(topic); err != nil {
		return nil, err
	}
	options = append([]consumer.Option{
		consumer.WithGroupName(group + run),
		consumer.WithInstance(group + run + fmt.Sprint(time.Now().UnixNano())),
		consumer.WithNsResolver(primitive.NewPassthroughResolver([]string{namesrv})),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
	}, options...)
	push, err := rocketmq.NewPushConsumer(options...)
	if err == nil {
		err = push.Subscribe(topic, selector, listen)
	}
	if err == nil {
		err = push.Start()
	}
	return push, err
}

// Waits until the name server has a route, because the broker registers a new topic asynchronously.
func awaitRoute(topic string) error {
	names, err := admin.NewAdmin(admin.WithResolver(primitive.NewPassthroughResolver([]string{namesrv})))
	if err != nil {
		return err
	}
	defer names.Close()
	for i := 0; i < 900; i++ {
		queues, err := names.FetchPublishMessageQueues(context.Background(), topic)
		if err == nil && len(queues) > 0 {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return fmt.Errorf("no route to %s", topic)
}

// Starts and stops a consumer, whose first heartbeat creates the group's retry topic. The next consumer
// then finds that topic at startup instead of 30 s later.
func prepare(p rocketmq.Producer, group, topic string) error {
	if _, err := p.SendSync(context.Background(), later(topic, "first")); err != nil {
		return err
	}
	seen := newDeliveries()
	first, err := start(group, topic, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		seen.add(messages[0])
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	defer first.Shutdown()
	if err := seen.await(1); err != nil {
		return err
	}
	return awaitRoute("%RETRY%" + group + run)
}

// Skips the message of `prepare`, which is redelivered if its consumer stopped before committing.
func afterFirst(listen listener) listener {
	return func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		if string(messages[0].Body) == "first" {
			return consumer.ConsumeSuccess, nil
		}
		return listen(ctx, messages...)
	}
}

func later(topic, body string) *primitive.Message {
	return primitive.NewMessage(topic, []byte(body)).WithTag("TagA").WithKeys([]string{"key-" + body})
}

func sendAll(p rocketmq.Producer, topic, kind string, count int) ([]string, error) {
	var bodies []string
	for i := 0; i < count; i++ {
		body := fmt.Sprintf("%s-%d", kind, i)
		if _, err := p.SendSync(context.Background(), later(topic, body)); err != nil {
			return nil, err
		}
		bodies = append(bodies, body)
	}
	return bodies, nil
}

func byLevel(p rocketmq.Producer) error {
	topic := "LaterGo-levels" + run
	due := map[string]time.Time{}
	for _, level := range []struct {
		number int
		delay  time.Duration
	}{{18, 3 * time.Second}, {2, 2 * time.Second}, {1, time.Second}} {
		for i := 0; i < 5; i++ {
			body := fmt.Sprintf("level%d-%d", level.number, i)
			due[body] = time.Now().Add(level.delay)
			if _, err := p.SendSync(context.Background(), later(topic, body).WithDelayTimeLevel(level.number)); err != nil {
				return err
			}
		}
	}
	got := newDeliveries()
	push, err := start("levels", topic, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, msg := range messages {
			got.add(msg)
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(len(due)); err != nil {
		return err
	}
	for body, at := range due {
		if err := got.check(topic, []string{body}, 1); err != nil {
			return err
		}
		// The server's clock has millisecond resolution.
		if early := at.Sub(got.byBody[body][0].at); early > time.Millisecond {
			return fmt.Errorf("%s arrived %v early", body, early)
		}
	}
	return nil
}

func failsTwice(p rocketmq.Producer) error {
	topic := "LaterGo-again" + run
	if err := prepare(p, "again", topic); err != nil {
		return err
	}
	bodies, err := sendAll(p, topic, "again", 3)
	if err != nil {
		return err
	}
	got := newDeliveries()
	push, err := start("again", topic, afterFirst(func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		got.add(messages[0])
		if messages[0].ReconsumeTimes < 2 {
			return consumer.ConsumeRetryLater, nil
		}
		return consumer.ConsumeSuccess, nil
	}))
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(9); err != nil {
		return err
	}
	return got.check(topic, bodies, 3)
}

func alwaysFails(p rocketmq.Producer) error {
	topic := "LaterGo-dead" + run
	if err := prepare(p, "dead", topic); err != nil {
		return err
	}
	bodies, err := sendAll(p, topic, "dead", 3)
	if err != nil {
		return err
	}
	got := newDeliveries()
	push, err := start("dead", topic, afterFirst(func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		got.add(messages[0])
		return consumer.ConsumeRetryLater, errors.New("intentional failure")
	}), consumer.WithMaxReconsumeTimes(2))
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(9); err != nil {
		return err
	}
	if err := got.check(topic, bodies, 3); err != nil {
		return err
	}
	return deadLetters("dead", topic, bodies)
}

func deadAtOnce(p rocketmq.Producer) error {
	topic := "LaterGo-once" + run
	if err := prepare(p, "once", topic); err != nil {
		return err
	}
	bodies, err := sendAll(p, topic, "once", 1)
	if err != nil {
		return err
	}
	got := newDeliveries()
	push, err := start("once", topic, afterFirst(func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		got.add(messages[0])
		this, _ := primitive.GetConcurrentlyCtx(ctx)
		this.DelayLevelWhenNextConsume = -1
		return consumer.ConsumeRetryLater, nil
	}))
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(1); err != nil {
		return err
	}
	return deadLetters("once", topic, bodies)
}

// Checks that the group's dead-letter queue contains each of these bodies exactly once.
func deadLetters(group, topic string, bodies []string) error {
	got := newDeliveries()
	var mistake sync.Map
	dead := "%DLQ%" + group + run
	push, err := start("reader-of-"+group, dead, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, msg := range messages {
			got.add(msg)
			if msg.GetProperty("RETRY_TOPIC") != topic || msg.GetKeys() != "key-"+string(msg.Body) {
				mistake.Store(string(msg.Body), msg.GetProperties())
			}
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(len(bodies)); err != nil {
		return fmt.Errorf("dead letters: %w", err)
	}
	for _, body := range bodies {
		if len(got.byBody[body]) != 1 {
			return fmt.Errorf("dead letters: %v", got.order)
		}
	}
	mistake.Range(func(body, properties any) bool {
		err = fmt.Errorf("the dead letter %v has %v", body, properties)
		return false
	})
	return err
}

// One message succeeds on its third attempt. The later messages of its queue must wait for it.
func orderly(p rocketmq.Producer) error {
	topic := "LaterGo-orderly" + run
	var expected []string
	var batch []*primitive.Message // a batch goes to a single queue
	for i := 0; i < 6; i++ {
		body := fmt.Sprintf("orderly-%d", i)
		batch = append(batch, later(topic, body))
		expected = append(expected, body+"/0")
		if i == 2 {
			expected = append(expected, body+"/1", body+"/2")
		}
	}
	if _, err := p.SendSync(context.Background(), batch...); err != nil {
		return err
	}
	got := newDeliveries()
	push, err := start("orderly", topic, func(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		got.add(messages[0])
		this, _ := primitive.GetOrderlyCtx(ctx)
		this.SuspendCurrentQueueTimeMillis = 100
		if string(messages[0].Body) == "orderly-2" && messages[0].ReconsumeTimes < 2 {
			return consumer.SuspendCurrentQueueAMoment, nil
		}
		return consumer.ConsumeSuccess, nil
	}, consumer.WithConsumerOrder(true))
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(len(expected)); err != nil {
		return err
	}
	if fmt.Sprint(got.order) != fmt.Sprint(expected) {
		return fmt.Errorf("received: %v", got.order)
	}
	return nil
}

// Tests delayed messages, retries and dead letters. The checks mostly wait, so they run concurrently.
func delaysAndRetries(p rocketmq.Producer) {
	runConcurrently(p, map[string]func(rocketmq.Producer) error{
		"delayed sends by level":                     byLevel,
		"a listener that fails twice":                failsTwice,
		"a listener that always fails: dead letters": alwaysFails,
		"DelayLevelWhenNextConsume -1: dead letter":  deadAtOnce,
		"an orderly listener that suspends":          orderly,
	})
}

func runConcurrently(p rocketmq.Producer, checks map[string]func(rocketmq.Producer) error) {
	var all sync.WaitGroup
	for name, body := range checks {
		all.Add(1)
		go func(name string, body func(rocketmq.Producer) error) {
			defer all.Done()
			check(name, func() error { return body(p) })
		}(name, body)
	}
	all.Wait()
}
