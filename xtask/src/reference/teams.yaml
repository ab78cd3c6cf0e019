# The teams of the reference cluster, with the permissions that the onboarding guide recommends.
topics:
  shop_events: {queues: 2, type: normal}
  shop_orders: {queues: 2, type: fifo}
  shop_reminders: {queues: 2, type: delay}
  shop_payments: {queues: 2, type: transaction}
  travel_events: {queues: 2, type: normal}
  travel_orders: {queues: 2, type: fifo}
  travel_reminders: {queues: 2, type: delay}
  travel_payments: {queues: 2, type: transaction}
groups:
  shop_workers: {retry-policy: "1s"}
  shop_sequencer: {ordered: true}
  travel_workers: {retry-policy: "1s"}
  travel_sequencer: {ordered: true}
accounts:
  shop-lead:
    secret-file: shop-lead.key
    allow: ["Topic:shop_*=All", "Group:shop_*=All", "*=List"]
  shop-app:
    secret-file: shop-app.key
    allow: ["Topic:shop_*=Pub,Sub", "Group:shop_*=Sub"]
  travel-lead:
    secret-file: travel-lead.key
    allow: ["Topic:travel_*=All", "Group:travel_*=All", "*=List"]
  travel-app:
    secret-file: travel-app.key
    allow: ["Topic:travel_*=Pub,Sub", "Group:travel_*=Sub"]
quotas:
  - {topic: "shop_*", send-messages: 5000}
  - {topic: "travel_*", send-messages: 5000}
