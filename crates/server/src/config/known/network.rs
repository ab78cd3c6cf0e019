//! Network keys shared by brokers and name servers (RocketMQ's `NettyServerConfig` and
//! `NettyClientConfig`).

use crate::config::key::Key;

/// The keys, in the order in which the configuration reference lists them. Socket buffer sizes are
/// ignored, because a fixed size disables the kernel's autotuning.
pub(crate) const KEYS: &[Key] = &[
    Key::number("serverWorkerThreads", "8").moot(),
    Key::number("serverCallbackExecutorThreads", "0").moot(),
    Key::number("serverSelectorThreads", "3").moot(),
    Key::number("serverOnewaySemaphoreValue", "256").moot(),
    Key::number("serverAsyncSemaphoreValue", "64").moot(),
    Key::number("serverChannelMaxIdleTimeSeconds", "120"),
    Key::number("serverSocketSndBufSize", "0").moot(),
    Key::number("serverSocketRcvBufSize", "0").moot(),
    Key::number("serverSocketBacklog", "1024"),
    Key::number("writeBufferHighWaterMark", "0").moot(),
    Key::number("writeBufferLowWaterMark", "0").moot(),
    Key::flag("serverPooledByteBufAllocatorEnable", "true").moot(),
    Key::flag("useEpollNativeSelector", "false").moot(),
    Key::number("clientWorkerThreads", "4").moot(),
    Key::number("clientCallbackExecutorThreads", "").moot(),
    Key::number("clientOnewaySemaphoreValue", "65535").moot(),
    Key::number("clientAsyncSemaphoreValue", "65535").moot(),
    Key::number("connectTimeoutMillis", "3000"),
    Key::number("channelNotActiveInterval", "60000").moot(),
    Key::number("clientChannelMaxIdleTimeSeconds", "120"),
    Key::number("clientSocketSndBufSize", "0").moot(),
    Key::number("clientSocketRcvBufSize", "0").moot(),
    Key::flag("clientPooledByteBufAllocatorEnable", "false").moot(),
    Key::flag("clientCloseSocketIfTimeout", "false"),
    Key::flag("useTLS", "false").acts(),
    // In RocketMQ, these are JVM system properties or entries in `tls.config.file`.
    Key::choice("tls.server.mode", &["permissive", "disabled", "enforcing"]).acts(),
    Key::flag("tls.enable", "false").acts(),
    Key::text("tls.config.file", "/etc/rocketmq/tls.properties").acts(),
    Key::flag("tls.test.mode.enable", "true").acts(),
    Key::text("tls.server.certPath", "").acts(),
    Key::text("tls.server.keyPath", "").acts(),
    Key::text("tls.server.keyPassword", "").acts(),
    Key::choice("tls.server.need.client.auth", &["none", "optional", "require"]).acts(),
    Key::flag("tls.server.authClient", "false").acts(),
    Key::text("tls.server.trustCertPath", "").acts(),
    Key::text("tls.client.certPath", "").acts(),
    Key::text("tls.client.keyPath", "").acts(),
    Key::text("tls.client.keyPassword", "").acts(),
    Key::flag("tls.client.authServer", "false").acts(),
    Key::text("tls.client.trustCertPath", "").acts(),
    Key::text("tls.ciphers", "").promise(),
    Key::text("tls.protocols", "").promise(),
];
