package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"sort"
	"strings"
	"sync"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

const (
	transactionsEach = 5
	halfIsStored     = "the half message is stored"
)

// A transaction listener that takes each outcome from the message body.
type bodyListener struct {
	sync.Mutex
	// The id of each local transaction, by message body.
	ids   map[string]string
	asked map[string]int
}

func outcome(body string) primitive.LocalTransactionState {
	if strings.Contains(body, "commit") {
		return primitive.CommitMessageState
	}
	return primitive.RollbackMessageState
}

func (b *bodyListener) ExecuteLocalTransaction(msg *primitive.Message) primitive.LocalTransactionState {
	b.Lock()
	defer b.Unlock()
	body := string(msg.Body)
	b.ids[body] = msg.TransactionId
	if strings.HasPrefix(body, "unknown") {
		return primitive.UnknowState
	}
	return outcome(body)
}

func (b *bodyListener) CheckLocalTransaction(msg *primitive.MessageExt) primitive.LocalTransactionState {
	b.Lock()
	defer b.Unlock()
	body := string(msg.Body)
	if id := b.ids[body]; id != "" && id != msg.TransactionId {
		fmt.Printf("the check for %s has transaction id %s instead of %s\n", body, msg.TransactionId, id)
		return primitive.RollbackMessageState
	}
	b.asked[body]++
	if strings.HasPrefix(body, "unknown") && b.asked[body] == 1 {
		return primitive.UnknowState
	}
	return outcome(body)
}

// The listener of the producer that gets killed. It blocks in its local transaction.
type blockingListener struct{ bodyListener }

func (*blockingListener) ExecuteLocalTransaction(*primitive.Message) primitive.LocalTransactionState {
	fmt.Println(halfIsStored)
	select {}
}

func member(group string, listener primitive.TransactionListener) (rocketmq.TransactionProducer, error) {
	p, err := rocketmq.NewTransactionProducer(listener,
		producer.WithGroupName(group),
		producer.WithInstanceName(group+fmt.Sprint(time.Now().UnixNano())),
		producer.WithNsResolver(primitive.NewPassthroughResolver([]string{namesrv})),
		producer.WithSendMsgTimeout(10*time.Second),
		producer.WithDefaultTopicQueueNums(1),
	)
	if err == nil {
		err = p.Start()
	}
	return p, err
}

func sendAndBlock(group, topic string) error {
	p, err := member(group, &blockingListener{})
	if err == nil {
		_, err = p.SendMessageInTransaction(context.Background(), later(topic, "commit, orphaned"))
	}
	return err
}

// Tests transactions that are resolved directly, by a check, and by another producer after a crash. The
// topic has one queue, so receiving a message proves that no unexpected message preceded it.
func transactions() {
	group, topic := "transactions"+run, "TransactionsGo"+run
	listener := &bodyListener{ids: map[string]string{}, asked: map[string]int{}}
	came := make(chan *primitive.MessageExt, 1000)
	p, err := member(group, listener)
	if err != nil {
		check("transactions", func() error { return err })
		return
	}
	defer p.Shutdown()
	send := func(body string) (primitive.LocalTransactionState, error) {
		result, err := p.SendMessageInTransaction(context.Background(), later(topic, body))
		if err != nil {
			return 0, err
		}
		if result.Status != primitive.SendOK {
			return 0, fmt.Errorf("%s got %v", body, result)
		}
		return result.State, nil
	}
	next := func() (string, error) {
		select {
		case msg := <-came:
			body := string(msg.Body)
			if msg.Topic != topic || msg.GetKeys() != "key-"+body || msg.GetTags() != "TagA" {
				return "", fmt.Errorf("%s arrived as %v", body, msg)
			}
			return body, nil
		case <-time.After(90 * time.Second):
			listener.Lock()
			defer listener.Unlock()
			return "", fmt.Errorf("received no message; transaction checks: %v", listener.asked)
		}
	}
	mustReceive := func(kind string) error {
		var expected, bodies []string
		for i := 0; i < transactionsEach; i++ {
			body, err := next()
			if err != nil {
				return err
			}
			bodies = append(bodies, body)
			expected = append(expected, fmt.Sprintf("%s-%d", kind, i))
		}
		sort.Strings(bodies)
		if fmt.Sprint(bodies) != fmt.Sprint(expected) {
			return fmt.Errorf("received: %v", bodies)
		}
		return nil
	}
	check("transactions: commit, roll back", func() error {
		for i := 0; i < transactionsEach; i++ {
			for _, kind := range []string{"roll back", "commit"} {
				state, err := send(fmt.Sprintf("%s-%d", kind, i))
				if err != nil {
					return err
				}
				if state != outcome(kind) {
					return fmt.Errorf("%s ended as %v", kind, state)
				}
			}
		}
		return nil
	})
	push, err := start("transactions-reader", topic, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, msg := range messages {
			came <- msg
		}
		return consumer.ConsumeSuccess, nil
	}, consumer.WithConsumeGoroutineNums(1))
	if err != nil {
		check("transactions: a consumer", func() error { return err })
		return
	}
	defer push.Shutdown()
	check("transactions: committed messages arrive", func() error { return mustReceive("commit") })
	check("transactions: unknown, then resolved by a check", func() error {
		for i := 0; i < transactionsEach; i++ {
			for _, kind := range []string{"unknown, roll back", "unknown, commit"} {
				if _, err := send(fmt.Sprintf("%s-%d", kind, i)); err != nil {
					return err
				}
			}
		}
		return mustReceive("unknown, commit")
	})
	check("transactions: another producer takes over", func() error {
		other := exec.Command(os.Args[0], namesrv, group, topic)
		other.Stderr = os.Stderr
		words, err := other.StdoutPipe()
		if err == nil {
			err = other.Start()
		}
		if err != nil {
			return err
		}
		word, _ := bufio.NewReader(words).ReadString('\n')
		other.Process.Kill()
		other.Wait()
		if strings.TrimSpace(word) != halfIsStored {
			return fmt.Errorf("the other producer printed %q", word)
		}
		body, err := next()
		if err == nil && body != "commit, orphaned" {
			err = fmt.Errorf("received the unexpected message %s", body)
		}
		return err
	})
	check("transactions: no other message arrives", func() error {
		if _, err := send("commit, the last"); err != nil {
			return err
		}
		body, err := next()
		if err == nil && body != "commit, the last" {
			err = fmt.Errorf("received the unexpected message %s", body)
		}
		return err
	})
}
