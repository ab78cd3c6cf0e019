package main

import (
	"context"
	"sync"

	"github.com/apache/rocketmq-client-go/v2"
)

// ignoredError tests that every order is shipped. The faulty shop relies on the client's own retries.
func ignoredError(corrected bool) error {
	var shipped sync.Map
	subscribe("shipping", "shipping", "*", func(order string) { shipped.Store(order, true) })

	if corrected {
		sendOrders("created")
	} else {
		sendOrdersUnchecked()
	}
	return awaitOrders("shipping", &shipped, orderCount)
}

// sendOrdersUnchecked sends each order once, and discards the result.
func sendOrdersUnchecked() {
	shop, err := rocketmq.NewProducer(producerOptions()...)
	must(err)
	must(shop.Start())
	for number := 0; number < orderCount; number++ {
		_, _ = shop.SendSync(context.Background(), orderMessage(number))
	}
}
