# A name server, a replica group of three brokers, a gateway and the console, for development on one machine:
#
#   docker compose -f packaging/compose/compose.yaml up --wait
#
# A broker advertises one address to both the clients and the other brokers. All servers therefore
# share one network namespace, in which 127.0.0.1 and the published ports are the same as on the host.
#
# HOTFIRE_IMAGE  The image [hotfire:0.5.0]. A missing image is built from this repository.
# HOTFIRE_HOST   The host's IP address on which the ports are published and advertised [127.0.0.1].
name: hotfire

x-container: &container
  image: ${HOTFIRE_IMAGE:-hotfire:0.5.0}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-server: &server
  <<: *container
  network_mode: service:network
  # Allow time to finish in-flight requests and close the store.
  stop_grace_period: 60s

x-health: &health
  interval: 5s
  start_period: 60s

services:
  # This container owns the network namespace, so that each server can restart on its own.
  network:
    <<: *container
    # All services share this image.
    build:
      context: ../..
      dockerfile: packaging/Containerfile
      args: {ORIGIN: source}
    entrypoint: [sleep, infinity]
    init: true
    ports:
      - "${HOTFIRE_HOST:-127.0.0.1}:9876:9876" # name server
      - "${HOTFIRE_HOST:-127.0.0.1}:9880:9880" # gateway
      - "${HOTFIRE_HOST:-127.0.0.1}:10909-10931:10909-10931" # brokers and their VIP ports
      - "${HOTFIRE_HOST:-127.0.0.1}:8081:8081" # gRPC of broker-0
      - "${HOTFIRE_HOST:-127.0.0.1}:8091:8091" # gRPC of broker-1
      - "${HOTFIRE_HOST:-127.0.0.1}:8101:8101" # gRPC of broker-2
      - "${HOTFIRE_HOST:-127.0.0.1}:5556-5560:5556-5560" # metrics and health
      - "${HOTFIRE_HOST:-127.0.0.1}:8082:8082" # console

  namesrv:
    <<: *server
    command: [namesrv, --data=/var/lib/hotfire/namesrv, --set=metricsPromExporterHost=0.0.0.0]
    volumes: ["namesrv:/var/lib/hotfire"]
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1:5556/readyz"]

  broker-0:
    <<: *server
    command:
      - broker
      - --config=/etc/hotfire/broker.conf
      - --set=brokerIP1=${HOTFIRE_HOST:-127.0.0.1}
      - --set=dLegerSelfId=n0
      - --set=listenPort=10911
      - --set=grpcServerPort=8081
      - --set=metricsPromExporterPort=5557
    volumes: ["broker-0:/var/lib/hotfire", "./broker.conf:/etc/hotfire/broker.conf:ro,z"]
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1:5557/readyz"]

  broker-1:
    <<: *server
    command:
      - broker
      - --config=/etc/hotfire/broker.conf
      - --set=brokerIP1=${HOTFIRE_HOST:-127.0.0.1}
      - --set=dLegerSelfId=n1
      - --set=listenPort=10921
      - --set=grpcServerPort=8091
      - --set=metricsPromExporterPort=5558
    volumes: ["broker-1:/var/lib/hotfire", "./broker.conf:/etc/hotfire/broker.conf:ro,z"]
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1:5558/readyz"]

  broker-2:
    <<: *server
    command:
      - broker
      - --config=/etc/hotfire/broker.conf
      - --set=brokerIP1=${HOTFIRE_HOST:-127.0.0.1}
      - --set=dLegerSelfId=n2
      - --set=listenPort=10931
      - --set=grpcServerPort=8101
      - --set=metricsPromExporterPort=5559
    volumes: ["broker-2:/var/lib/hotfire", "./broker.conf:/etc/hotfire/broker.conf:ro,z"]
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1:5559/readyz"]

  gateway:
    <<: *server
    command:
      - gateway
      - --set=namesrvAddr=127.0.0.1:9876
      - --set=bindAddress=0.0.0.0
      - --set=gatewayAdvertiseAddress=${HOTFIRE_HOST:-127.0.0.1}:9880
      - --set=metricsPromExporterHost=0.0.0.0
      - --set=metricsPromExporterPort=5560
    healthcheck:
      <<: *health
      test: [CMD, wget, -qO-, "http://127.0.0.1:5560/readyz"]

  console:
    <<: *server
    command: [console, "--listen=0.0.0.0:8082"]

volumes:
  namesrv:
  broker-0:
  broker-1:
  broker-2:
