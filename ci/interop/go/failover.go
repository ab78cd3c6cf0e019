package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// Measures a leader failover as this client sees it. The input and output match Failover.java.
func failover(topic string) {
	names := primitive.NewPassthroughResolver([]string{namesrv})
	options := []producer.Option{producer.WithNsResolver(names), producer.WithGroupName("failover-go")}
	keyed, interval := os.Getenv("KEYED") != "", 10*time.Millisecond
	if keyed {
		options = append(options, producer.WithQueueSelector(producer.NewHashQueueSelector()), producer.WithRetry(0))
		interval = 50 * time.Millisecond
	}
	p, err := rocketmq.NewProducer(options...)
	if err == nil {
		err = p.Start()
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	var last, gap, failures atomic.Int64
	var over atomic.Bool
	last.Store(time.Now().UnixMilli())
	sinceLast := func() int64 { return time.Now().UnixMilli() - last.Load() }
	acknowledged, offsets := map[string]bool{}, map[string]map[string]bool{}
	pending, queueOfKey := map[string]time.Time{}, map[string]string{}
	var delay time.Duration
	var moved int
	var lock sync.Mutex
	done := make(chan bool)
	// Each send runs in its own goroutine, as in an application, so a blocked send delays no other.
	send := func(body, key string) {
		message := primitive.NewMessage(topic, []byte(body))
		if keyed {
			message.WithShardingKey(key)
		}
		lock.Lock()
		pending[body] = time.Now()
		lock.Unlock()
		result, err := p.SendSync(context.Background(), message)
		lock.Lock()
		defer lock.Unlock()
		if err != nil || result.Status != primitive.SendOK {
			fmt.Fprintln(os.Stderr, "failed to send:", err)
			delete(pending, body)
			failures.Add(1)
			return
		}
		broker, _, _ := strings.Cut(result.MessageQueue.BrokerName, "#")
		queue := fmt.Sprint(broker, ":", result.MessageQueue.QueueId)
		if previous, known := queueOfKey[key]; keyed && known && previous != queue {
			moved++
		}
		queueOfKey[key] = queue
		acknowledged[body] = true
		gap.Store(max(gap.Load(), sinceLast()))
		last.Store(time.Now().UnixMilli())
	}
	// If a second route query overlaps the first, this client reverses its list of queues until the route changes.
	send("go-first", "0")
	go func() {
		var sends sync.WaitGroup
		for i := 0; !over.Load(); i++ {
			sends.Add(1)
			go func(i int) {
				defer sends.Done()
				send(fmt.Sprintf("go-%d", i), fmt.Sprint(i%100))
			}(i)
			time.Sleep(interval)
		}
		sends.Wait()
		done <- true
	}()
	push, err := rocketmq.NewPushConsumer(consumer.WithNsResolver(names), consumer.WithGroupName("failover-go"),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	if err == nil {
		err = push.Subscribe(topic, consumer.MessageSelector{}, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
			lock.Lock()
			defer lock.Unlock()
			for _, msg := range messages {
				body := string(msg.Body)
				if sentAt, isPending := pending[body]; isPending {
					delay = max(delay, time.Since(sentAt))
					delete(pending, body)
				}
				if offsets[body] == nil {
					offsets[body] = map[string]bool{}
				}
				offsets[body][fmt.Sprintf("%d:%d", msg.Queue.QueueId, msg.QueueOffset)] = true
			}
			return consumer.ConsumeSuccess, nil
		})
	}
	if err == nil {
		err = push.Start()
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	for marks := bufio.NewScanner(os.Stdin); marks.Scan(); {
		lock.Lock()
		for _, sentAt := range pending {
			delay = max(delay, time.Since(sentAt))
		}
		fmt.Println(max(gap.Swap(0), sinceLast()), failures.Swap(0), delay.Milliseconds(), moved)
		delay, moved = 0, 0
		lock.Unlock()
	}
	over.Store(true)
	<-done
	lost := 0
	for tries := 0; tries < 90; tries++ {
		lock.Lock()
		lost = 0
		for body := range acknowledged {
			if offsets[body] == nil {
				lost++
			}
		}
		lock.Unlock()
		if lost == 0 {
			break
		}
		time.Sleep(time.Second)
	}
	lock.Lock()
	defer lock.Unlock()
	twice := 0
	for _, at := range offsets {
		if len(at) > 1 {
			twice++
		}
	}
	fmt.Printf("%d acknowledged, %d of them not consumed, %d stored twice\n", len(acknowledged), lost, twice)
	if lost > 0 || len(acknowledged) == 0 {
		os.Exit(1)
	}
	os.Exit(0)
}
