package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	rocketmq "github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// Sends with a correct and a wrong secret key to a broker that has access control enabled.
func withAccounts() {
	for _, keys := range []struct{ secretKey, wanted string }{{"12345678", ""}, {"87654321", "[ACL]"}} {
		check("secret key "+keys.secretKey, func() error {
			p, err := rocketmq.NewProducer(
				producer.WithGroupName("shop"+keys.secretKey),
				producer.WithInstanceName(keys.secretKey),
				producer.WithNsResolver(primitive.NewPassthroughResolver([]string{namesrv})),
				producer.WithSendMsgTimeout(10*time.Second),
				producer.WithCredentials(primitive.Credentials{AccessKey: "the-shop", SecretKey: keys.secretKey}),
			)
			if err != nil {
				return err
			}
			if err := p.Start(); err != nil {
				return err
			}
			defer p.Shutdown()
			result, err := p.SendSync(context.Background(), primitive.NewMessage("Orders", []byte("bought")))
			if keys.wanted == "" {
				return err
			}
			if err == nil || !strings.Contains(err.Error(), keys.wanted) {
				return fmt.Errorf("%v, %v", result, err)
			}
			return nil
		})
	}
	fmt.Printf("%d passed, %d failed\n", passed, failed)
	os.Exit(min(failed, 1))
}
