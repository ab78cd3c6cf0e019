// Shop sends one message with the remoting client, and consumes until it is stopped.
// The client accepts any certificate.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

func main() {
	rlog.SetLogLevel("error")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	nameServers := strings.Split(os.Getenv("NAMESRV_ADDR"), ";")
	account := primitive.Credentials{AccessKey: os.Getenv("ACCESS_KEY"), SecretKey: os.Getenv("SECRET_KEY")}
	if err := send(ctx, nameServers, account); err != nil {
		log.Fatalf("failed to send: %v", err)
	}
	if err := consume(ctx, nameServers, account); err != nil {
		log.Fatalf("failed to consume: %v", err)
	}
}

func send(ctx context.Context, nameServers []string, account primitive.Credentials) error {
	sender, err := rocketmq.NewProducer(
		producer.WithNameServer(nameServers),
		producer.WithCredentials(account),
		producer.WithTls(true),
		producer.WithGroupName("shop_producer"),
	)
	if err != nil {
		return err
	}
	if err := sender.Start(); err != nil {
		return err
	}
	defer sender.Shutdown()

	result, err := sender.SendSync(ctx, primitive.NewMessage("shop_events", []byte("hello")))
	if err != nil {
		return err
	}
	if result.Status != primitive.SendOK {
		return fmt.Errorf("the send is not confirmed: %v", result)
	}
	fmt.Println("sent", result.MsgID)
	return nil
}

func consume(ctx context.Context, nameServers []string, account primitive.Credentials) error {
	receiver, err := rocketmq.NewPushConsumer(
		consumer.WithNameServer(nameServers),
		consumer.WithCredentials(account),
		consumer.WithTls(true),
		consumer.WithGroupName("shop_workers"),
	)
	if err != nil {
		return err
	}
	everyTag := consumer.MessageSelector{Type: consumer.TAG, Expression: "*"}
	if err := receiver.Subscribe("shop_events", everyTag, handle); err != nil {
		return err
	}
	if err := receiver.Start(); err != nil {
		return err
	}
	<-ctx.Done()
	return receiver.Shutdown()
}

func handle(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	for _, message := range messages {
		fmt.Println("received", message.MsgId, string(message.Body))
	}
	return consumer.ConsumeSuccess, nil
}
