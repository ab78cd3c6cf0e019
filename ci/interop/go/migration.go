package main

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

const (
	migrationKeys          = 5
	migrationRoundInterval = 500 * time.Millisecond
	// Long enough for a busy machine.
	migrationTimeout = 20 * time.Second
)

var migrationKinds = []string{"PLAIN", "DELAYED", "TIMER", "RETRIED", "DEAD", "COMMITTED", "CHECKED", "ROLLED_BACK", "ORDERED"}

// Runs the application of a migration, like Migration.java. ci/interop/migration/applications.sh describes its
// control file and its output.
func migration(firstNumber, controlFile string) {
	number, err := strconv.Atoi(firstNumber)
	exitOnError(err)
	plain, err := rocketmq.NewProducer(migrationProducer("go_producer")...)
	exitOnError(err)
	ordered, err := rocketmq.NewProducer(
		append(migrationProducer("go_ordered"), producer.WithQueueSelector(producer.NewHashQueueSelector()))...)
	exitOnError(err)
	transactional, err := rocketmq.NewTransactionProducer(kindListener{}, migrationProducer("go_transactions")...)
	exitOnError(err)
	clients := []interface {
		Start() error
		Shutdown() error
	}{
		migrationConsumer("go_billing", "go_orders", consumer.WithMaxReconsumeTimes(2)),
		migrationConsumer("go_shipping", "go_shipments", consumer.WithConsumerOrder(true)),
		plain, ordered, transactional,
	}
	for _, client := range clients {
		exitOnError(client.Start())
	}

	send := func(kind string, message *primitive.Message) (*primitive.SendResult, error) {
		switch kind {
		case "ORDERED":
			message.Topic = "go_shipments"
			return ordered.SendSync(context.Background(), message.WithShardingKey(strconv.Itoa(number%migrationKeys)))
		case "COMMITTED", "CHECKED", "ROLLED_BACK":
			result, err := transactional.SendMessageInTransaction(context.Background(), message)
			if err != nil {
				return nil, err
			}
			return result.SendResult, nil
		case "DELAYED":
			message.WithDelayTimeLevel(2)
		case "TIMER":
			message.WithProperty("TIMER_DELAY_SEC", "10")
		}
		return plain.SendSync(context.Background(), message)
	}
	for mode := ""; mode != "exit"; number++ {
		content, err := os.ReadFile(controlFile)
		exitOnError(err)
		if requested := strings.TrimSpace(string(content)); requested != mode {
			mode = requested
			fmt.Println("mode", mode)
		}
		// In a fixed order, the producer's round robin could send a kind to only one broker.
		for _, index := range rand.Perm(len(migrationKinds)) {
			kind := migrationKinds[index]
			if mode == "all" || (mode == "unordered" && kind != "ORDERED") {
				body := fmt.Sprint(kind, " ", number)
				result, err := send(kind, primitive.NewMessage("go_orders", []byte(body)))
				if err == nil && result.Status == primitive.SendOK {
					fmt.Println("acknowledged", body, result.MessageQueue.BrokerName)
				} else {
					fmt.Println("failed", body, result, err)
				}
			}
		}
		time.Sleep(migrationRoundInterval)
	}
	for _, client := range clients {
		exitOnError(client.Shutdown())
	}
	os.Exit(0)
}

func migrationAccount() primitive.Credentials {
	return primitive.Credentials{AccessKey: os.Getenv("ACCESS_KEY"), SecretKey: os.Getenv("SECRET_KEY")}
}

// Returns the options of a producer. It does not retry, because a retry would hide a failed send.
func migrationProducer(group string) []producer.Option {
	return []producer.Option{
		producer.WithGroupName(group),
		producer.WithInstanceName(group),
		producer.WithNameServer(strings.Split(namesrv, ";")),
		producer.WithCredentials(migrationAccount()),
		producer.WithSendMsgTimeout(migrationTimeout),
		producer.WithRetry(0),
	}
}

// Returns a consumer with the default start position, which skips the backlog of a queue without an offset.
func migrationConsumer(group, topic string, option consumer.Option) rocketmq.PushConsumer {
	push, err := rocketmq.NewPushConsumer(
		consumer.WithGroupName(group),
		// A restarted application keeps its client ID, and therefore its queue locks.
		consumer.WithInstance(group),
		consumer.WithNameServer(strings.Split(namesrv, ";")),
		consumer.WithCredentials(migrationAccount()),
		option,
	)
	exitOnError(err)
	exitOnError(push.Subscribe(topic, consumer.MessageSelector{}, processByKind))
	return push
}

func processByKind(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	// The default batch size is 1.
	message := messages[0]
	kind := kindOf(&message.Message)
	if kind == "DEAD" || (kind == "RETRIED" && message.ReconsumeTimes == 0) {
		return consumer.ConsumeRetryLater, nil
	}
	fmt.Println("received", string(message.Body))
	return consumer.ConsumeSuccess, nil
}

func kindOf(message *primitive.Message) string {
	kind, _, _ := strings.Cut(string(message.Body), " ")
	return kind
}

// A transaction listener that takes each outcome from the kind of the message.
type kindListener struct{}

func (kindListener) ExecuteLocalTransaction(message *primitive.Message) primitive.LocalTransactionState {
	if kindOf(message) == "CHECKED" {
		return primitive.UnknowState
	}
	return outcomeOfKind(message)
}

func (kindListener) CheckLocalTransaction(message *primitive.MessageExt) primitive.LocalTransactionState {
	return outcomeOfKind(&message.Message)
}

func outcomeOfKind(message *primitive.Message) primitive.LocalTransactionState {
	if kindOf(message) == "ROLLED_BACK" {
		return primitive.RollbackMessageState
	}
	return primitive.CommitMessageState
}

func exitOnError(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
