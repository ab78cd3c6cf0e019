package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

const traceTopic = "RMQ_SYS_TRACE_TOPIC"

// Records every delivery.
func (d *deliveries) listen(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	for _, msg := range messages {
		d.add(msg)
	}
	return consumer.ConsumeSuccess, nil
}

func bySQL(p rocketmq.Producer) error {
	topic := "WaysGo-sql" + run
	var expected []string
	for i := 0; i < 20; i++ {
		msg := later(topic, fmt.Sprintf("sql-%d", i))
		msg.WithProperty("price", fmt.Sprint(i))
		msg.WithProperty("colour", []string{"red", "blue"}[i%2])
		if _, err := p.SendSync(context.Background(), msg); err != nil {
			return err
		}
		if i > 5 && i%2 == 0 {
			expected = append(expected, string(msg.Body))
		}
	}
	got := newDeliveries()
	condition := consumer.MessageSelector{Type: consumer.SQL92, Expression: "price > 5 AND colour = 'red'"}
	push, err := startWith(condition, "sql", topic, got.listen)
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(len(expected)); err != nil {
		return err
	}
	return got.check(topic, expected, 1)
}

// Both consumers of a broadcast group must receive every message.
func broadcast(p rocketmq.Producer) error {
	topic := "WaysGo-broadcast" + run
	bodies, err := sendAll(p, topic, "broadcast", 20)
	if err != nil {
		return err
	}
	members := []*deliveries{newDeliveries(), newDeliveries()}
	for _, got := range members {
		push, err := start("broadcast", topic, got.listen, consumer.WithConsumerModel(consumer.BroadCasting))
		if err != nil {
			return err
		}
		defer push.Shutdown()
	}
	for i, got := range members {
		if err := got.await(len(bodies)); err != nil {
			return fmt.Errorf("consumer %d: %w", i, err)
		}
		if err := got.check(topic, bodies, 1); err != nil {
			return fmt.Errorf("consumer %d: %w", i, err)
		}
	}
	return nil
}

// With tracing enabled, the trace topic must record the send and the consumption of a message.
func traces(p rocketmq.Producer) error {
	topic := "WaysGo-traced" + run
	// This client sends traces only to a topic that exists. RocketMQ and hotfire create it at startup if
	// `traceTopicEnable` is set. Here an ordinary send creates it.
	if _, err := p.SendSync(context.Background(), later(traceTopic, "first")); err != nil {
		return err
	}
	if err := awaitRoute(traceTopic); err != nil {
		return err
	}
	names := primitive.NewPassthroughResolver([]string{namesrv})
	config := &primitive.TraceConfig{Access: primitive.Local, Resolver: names}
	traced, err := rocketmq.NewProducer(producer.WithGroupName("traced"+run), producer.WithInstanceName("traced"+run),
		producer.WithNsResolver(names), producer.WithTrace(config))
	if err == nil {
		err = traced.Start()
	}
	if err != nil {
		return err
	}
	defer traced.Shutdown()
	sent, err := traced.SendSync(context.Background(), later(topic, "traced"))
	if err != nil {
		return err
	}
	got := newDeliveries()
	push, err := start("traced", topic, got.listen, consumer.WithTrace(config))
	if err != nil {
		return err
	}
	defer push.Shutdown()
	if err := got.await(1); err != nil {
		return err
	}
	var wanted sync.Map
	for _, kind := range []string{"Pub", "SubBefore", "SubAfter"} {
		wanted.Store(kind, true)
	}
	reader, err := start("reader-of-traces", traceTopic, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, msg := range messages {
			for _, trace := range strings.Split(string(msg.Body), "\x02") {
				if strings.Contains(trace, sent.MsgID) {
					wanted.Delete(strings.Split(trace, "\x01")[0])
				}
			}
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	defer reader.Shutdown()
	var missing []any
	for i := 0; i < 300; i++ {
		missing = nil
		wanted.Range(func(kind, _ any) bool { missing = append(missing, kind); return true })
		if missing == nil {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return fmt.Errorf("no trace %v of %s", missing, sent.MsgID)
}

func newPull(group, topic string) (rocketmq.PullConsumer, error) {
	if err := awaitRoute(topic); err != nil {
		return nil, err
	}
	pull, err := rocketmq.NewPullConsumer(
		consumer.WithGroupName(group+run),
		consumer.WithInstance(group+run+fmt.Sprint(time.Now().UnixNano())),
		consumer.WithNsResolver(primitive.NewPassthroughResolver([]string{namesrv})),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
	)
	if err == nil {
		err = pull.Subscribe(topic, consumer.MessageSelector{})
	}
	if err == nil {
		err = pull.Start()
	}
	return pull, err
}

// Polls and acknowledges messages. A second consumer must resume after the acknowledged ones.
func polls(p rocketmq.Producer) error {
	topic := "WaysGo-polls" + run
	got := newDeliveries()
	var all []string
	for _, kind := range []string{"before", "after"} {
		bodies, err := sendAll(p, topic, kind, 20)
		if err != nil {
			return err
		}
		all = append(all, bodies...)
		pull, err := newPull("polls", topic)
		if err != nil {
			return err
		}
		var queue *primitive.MessageQueue
		for end := time.Now().Add(90 * time.Second); got.count() < len(all) && time.Now().Before(end); {
			request, err := pull.Poll(context.Background(), time.Second)
			if errors.Is(err, consumer.ErrNoNewMsg) {
				continue
			}
			if err != nil {
				return err
			}
			got.listen(context.Background(), request.GetMsgList()...)
			pull.ACK(context.Background(), request, consumer.ConsumeSuccess)
			queue = request.GetMQ()
		}
		if queue == nil {
			return fmt.Errorf("no %q message arrived", kind)
		}
		if err := pull.PersistOffset(context.Background(), topic); err != nil {
			return err
		}
		// The client commits with oneway requests. A response on the same connection confirms that
		// the broker has read them, before the connection closes and the next consumer starts.
		if _, err := pull.PullFrom(context.Background(), queue, 0, 1); err != nil {
			return err
		}
		if err := pull.Shutdown(); err != nil {
			return err
		}
	}
	return got.check(topic, all, 1)
}

// Pulls one queue from an offset.
func pullsFrom(p rocketmq.Producer) error {
	topic := "WaysGo-pulls" + run
	var batch []*primitive.Message // a batch goes to a single queue
	for i := 0; i < 10; i++ {
		batch = append(batch, later(topic, fmt.Sprintf("pulls-%d", i)))
	}
	sent, err := p.SendSync(context.Background(), batch...)
	if err != nil {
		return err
	}
	pull, err := newPull("pulls", topic)
	if err != nil {
		return err
	}
	defer pull.Shutdown()
	result, err := pull.PullFrom(context.Background(), sent.MessageQueue, 4, 3)
	if err != nil {
		return err
	}
	var came []string
	for _, msg := range result.GetMessageExts() {
		came = append(came, string(msg.Body))
	}
	if fmt.Sprint(came) != "[pulls-4 pulls-5 pulls-6]" || result.NextBeginOffset != 7 || result.MaxOffset != 10 {
		return fmt.Errorf("received %v with status %d, next offset %d and maximum offset %d",
			came, result.Status, result.NextBeginOffset, result.MaxOffset)
	}
	return nil
}

func requests(p rocketmq.Producer) error {
	topic := "WaysGo-requests" + run
	if _, err := p.SendSync(context.Background(), later(topic, "not a request")); err != nil {
		return err
	}
	push, err := start("requests", topic, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, msg := range messages {
			if consumer.GetReplyToClient(msg) == "" {
				continue
			}
			reply, err := consumer.CreateReplyMessage(msg, nil)
			if err == nil {
				// CreateReplyMessage misinterprets its body argument as properties.
				reply.Body = append([]byte("reply to "), msg.Body...)
				_, err = p.SendSync(context.Background(), reply)
				// Retry until the broker knows the requester, whose first heartbeat is sent after one second.
				for i := 0; i < 100 && err != nil; i++ {
					time.Sleep(100 * time.Millisecond)
					_, err = p.SendSync(context.Background(), reply)
				}
			}
			if err != nil {
				return consumer.ConsumeRetryLater, err
			}
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	defer push.Shutdown()
	asks, err := rocketmq.NewProducer(producer.WithGroupName("asks"+run), producer.WithInstanceName("asks"+run),
		producer.WithNsResolver(primitive.NewPassthroughResolver([]string{namesrv})))
	if err == nil {
		err = asks.Start()
	}
	if err != nil {
		return err
	}
	defer asks.Shutdown()
	for i := 0; i < 5; i++ {
		body := fmt.Sprintf("request-%d", i)
		reply, err := asks.Request(context.Background(), 20*time.Second, later(topic, body))
		if err != nil {
			return err
		}
		if string(reply.Body) != "reply to "+body {
			return fmt.Errorf("%s got %v", body, reply)
		}
	}
	answered := make(chan string, 1)
	err = asks.RequestAsync(context.Background(), 20*time.Second, func(_ context.Context, reply *primitive.Message, err error) {
		if err != nil {
			answered <- err.Error()
		} else {
			answered <- string(reply.Body)
		}
	}, later(topic, "with a callback"))
	if err != nil {
		return err
	}
	if answer := <-answered; answer != "reply to with a callback" {
		return errors.New(answer)
	}
	return nil
}

// Tests filters, broadcasts, traces, pull consumers and request-reply concurrently.
func otherFeatures(p rocketmq.Producer) {
	runConcurrently(p, map[string]func(rocketmq.Producer) error{
		"selection by SQL92":                        bySQL,
		"broadcast to two consumers":                broadcast,
		"message traces":                            traces,
		"pull consumer: polls, acknowledges":        polls,
		"pull consumer: a queue from an offset":     pullsFrom,
		"requests and replies, with a callback too": requests,
	})
}
