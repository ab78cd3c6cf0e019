//! What each key means, with its unit, and what to do instead where it has no effect.

/// A sentence for a key; empty for one that this table forgot, which a test notices.
pub(crate) fn meaning(name: &str) -> &'static str {
    MEANINGS.iter().find(|(known, _)| *known == name).map_or("", |(_, meaning)| meaning)
}

/// What to do instead of setting a key that has no effect.
pub(crate) fn instead(name: &str) -> &'static str {
    let is_of = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    if is_of(&["ThreadPool", "Threads", "ThreadNums", "PoolNums", "QueueCapacity", "Semaphore"]) {
        "remove the line: requests are tasks, and there is no pool to size"
    } else if is_of(&["SndBufSize", "RcvBufSize", "WaterMark", "ByteBuf", "Epoll"]) {
        "remove the line: the kernel sizes buffers itself, within net.ipv4.tcp_wmem and tcp_rmem"
    } else if is_of(&[
        "haSlave",
        "haListen",
        "haSend",
        "haHouse",
        "haTransfer",
        "haMaster",
        "haMax",
    ]) || is_of(&["slave", "Slave", "Replicas", "InSync", "brokerIP2", "EpochFile"])
        || is_of(&["dLeger", "DLedger", "preferredLeader", "BatchPush", "controller"])
    {
        "remove the line; for a second copy put the store on replicated storage"
    } else if is_of(&["ilter"]) {
        "filter by tag, which always works"
    } else if is_of(&["transaction", "Transaction"]) {
        "remove the line: transactionTimeOut, transactionCheckMax and transactionCheckInterval act"
    } else if is_of(&["rocketmqHome", "configStorePath"]) {
        "give the configuration file with -c"
    } else if is_of(&["fetchNamesrvAddr"]) {
        "set namesrvAddr"
    } else if is_of(&["waitTimeMills", "FastFailure"]) {
        "lower sendThreadPoolQueueCapacity to refuse overload earlier"
    } else if is_of(&["Stats", "commercial"]) {
        "remove the line; `hotfire bench` measures"
    } else if is_of(&["isolateLog"]) {
        "choose what is logged with --log"
    } else if is_of(&["destroyMaped", "redeleteHanged"]) {
        "remove the line: no file is kept back by a reader"
    } else {
        "remove the line"
    }
}

const MEANINGS: &[(&str, &str)] = &[
    // The broker.
    ("rocketmqHome", "Directory of the Java installation."),
    ("namesrvAddr", "Name servers to register with: HOST:PORT, with ; between several."),
    ("fetchNamesrvAddrByAddressServer", "Whether name servers are asked of a web server."),
    ("brokerClusterName", "Name of the cluster that the broker belongs to."),
    (
        "brokerName",
        "Name of the broker; a master and its slaves share it. Default: this host's name.",
    ),
    ("brokerId", "Number among the brokers of one name; 0 is the master."),
    ("brokerIP1", "IP address or host name by which clients reach the broker, without a port."),
    ("brokerIP2", "IP address by which slaves reach the broker."),
    ("listenPort", "TCP port to listen on."),
    (
        "vipPortEnable",
        "Whether the port two below listenPort answers, too: the dashboard and some clients use it (hotfire's own).",
    ),
    ("brokerPermission", "What clients may do: 2 write, 4 read, 6 both."),
    ("defaultTopicQueueNums", "Queues of a topic that the first send creates, at most."),
    ("autoCreateTopicEnable", "Whether the first send to an unknown topic creates it."),
    (
        "autoCreateSubscriptionGroup",
        "Whether an unknown consumer group is created when it shows up.",
    ),
    ("clusterTopicEnable", "Whether there is a topic named like the cluster."),
    ("brokerTopicEnable", "Whether there is a topic named like the broker."),
    ("messageStorePlugIn", "Java classes that wrap the store."),
    ("msgTraceTopicName", "Topic of message traces."),
    ("traceTopicEnable", "Whether the topic of message traces is created at the start."),
    ("traceOn", "Whether producers are told to trace their messages."),
    ("sendMessageThreadPoolNums", "Threads that serve sends."),
    ("putMessageFutureThreadPoolNums", "Threads that answer sends."),
    ("pullMessageThreadPoolNums", "Threads that serve pulls."),
    ("processReplyMessageThreadPoolNums", "Threads that serve reply messages."),
    ("queryMessageThreadPoolNums", "Threads that serve queries."),
    ("adminBrokerThreadPoolNums", "Threads that serve administration."),
    ("clientManageThreadPoolNums", "Threads that serve clients' registrations."),
    ("consumerManageThreadPoolNums", "Threads that serve offsets."),
    ("heartbeatThreadPoolNums", "Threads that serve heartbeats."),
    ("endTransactionThreadPoolNums", "Threads that end transactions."),
    ("sendThreadPoolQueueCapacity", "Sends at work at once; more are refused as overload."),
    ("putThreadPoolQueueCapacity", "Answers to sends that wait for a thread."),
    ("pullThreadPoolQueueCapacity", "Pulls at work at once; more are refused as overload."),
    ("replyThreadPoolQueueCapacity", "Reply messages that wait for a thread."),
    ("queryThreadPoolQueueCapacity", "Queries that wait for a thread."),
    ("clientManagerThreadPoolQueueCapacity", "Registrations that wait for a thread."),
    ("consumerManagerThreadPoolQueueCapacity", "Requests about offsets that wait for a thread."),
    ("heartbeatThreadPoolQueueCapacity", "Heartbeats that wait for a thread."),
    ("endTransactionPoolQueueCapacity", "Ends of transactions that wait for a thread."),
    ("flushConsumerOffsetInterval", "Milliseconds between two writes of the consumer offsets."),
    (
        "flushConsumerOffsetHistoryInterval",
        "Milliseconds between two writes of the offsets' history.",
    ),
    (
        "duplicateSendWindow",
        "Milliseconds within which a message that is sent again is stored once; 0: never.",
    ),
    ("rejectTransactionMessage", "Whether transactional messages are refused."),
    ("filterServerNums", "Processes that filter messages with Java classes."),
    ("longPollingEnable", "Whether a pull that finds nothing waits for a message."),
    ("shortPollingTimeMills", "Milliseconds that such a pull waits without longPollingEnable."),
    (
        "notifyConsumerIdsChangedEnable",
        "Whether consumers are told at once when their group changes.",
    ),
    ("highSpeedMode", "Not used by RocketMQ either."),
    ("commercialEnable", "Whether statistics for billing are kept."),
    ("commercialTimerCount", "Weight of a timer message in statistics for billing."),
    ("commercialTransCount", "Weight of a transactional message in statistics for billing."),
    ("commercialBigCount", "Weight of a large message in statistics for billing."),
    ("commercialBaseCount", "Weight of a message in statistics for billing."),
    ("transferMsgByHeap", "Whether pulled messages are copied into the Java heap."),
    ("maxDelayTime", "Not used by RocketMQ either."),
    ("regionId", "Name of the region, which producers put into message traces."),
    ("registerBrokerTimeoutMills", "Milliseconds that a registration with a name server may take."),
    ("slaveReadEnable", "Whether consumers that are far behind read from a slave."),
    ("disableConsumeIfConsumerReadSlowly", "Whether a group that is far behind is cut off."),
    ("consumerFallbehindThreshold", "Bytes behind from which a group is cut off."),
    ("brokerFastFailureEnable", "Whether requests older than their client's patience are refused."),
    ("waitTimeMillsInSendQueue", "Milliseconds after which a waiting send is refused."),
    ("waitTimeMillsInPullQueue", "Milliseconds after which a waiting pull is refused."),
    ("waitTimeMillsInHeartbeatQueue", "Milliseconds after which a waiting heartbeat is refused."),
    (
        "waitTimeMillsInTransactionQueue",
        "Milliseconds after which a waiting end of a transaction is refused.",
    ),
    ("startAcceptSendRequestTimeStamp", "Time in ms since 1970 before which sends are refused."),
    ("enableCalcFilterBitMap", "Whether SQL filters are evaluated when a message is stored."),
    ("expectConsumerNumUseFilter", "Consumer groups per topic that are expected to filter by SQL."),
    ("maxErrorRateOfBloomFilter", "Percent of wrong hits that the filter of SQL filters may have."),
    ("filterDataCleanTimeSpan", "Milliseconds for which the filter of a group that left is kept."),
    ("filterSupportRetry", "Whether SQL filters apply to retried messages."),
    ("enablePropertyFilter", "Whether consumers may filter by SQL."),
    ("compressedRegister", "Whether registrations are compressed."),
    ("forceRegister", "Whether the broker registers although nothing changed."),
    ("registerNameServerPeriod", "Milliseconds between two registrations with the name servers."),
    ("transactionTimeOut", "Milliseconds after which the producer of a half message is asked."),
    ("transactionCheckMax", "How often the producer of a half message is asked."),
    ("transactionCheckInterval", "Milliseconds between two looks for half messages."),
    ("aclEnable", "Whether clients must prove who they are."),
    ("aclFile", "File of the accounts. Default: plain_acl.yml beside the configuration file."),
    ("storeReplyMessageEnable", "Whether reply messages are stored."),
    ("enableDetailStat", "Whether statistics are kept per queue."),
    ("autoDeleteUnusedStats", "Whether statistics of deleted topics are deleted."),
    ("isolateLogEnable", "Whether each broker of a process has its own log files."),
    ("configBlackList", "Keys that may not be changed remotely, with ; between."),
    ("enableControllerMode", "Whether a controller chooses the master."),
    ("controllerAddr", "Addresses of the controllers."),
    ("brokerHeartbeatInterval", "Milliseconds between two heartbeats to a controller."),
    (
        "brokerNotActiveTimeoutMillis",
        "Milliseconds after which a controller takes a broker for dead.",
    ),
    ("recallMessageEnable", "Whether a delayed message can be taken back."),
    // The store.
    ("storePathRootDir", "Directory of the store. Default: ./hotfire-data."),
    ("storePathCommitLog", "Directory of the CommitLog. Default: commitlog in storePathRootDir."),
    (
        "storePathConsumeQueue",
        "Directory of the queues. Default: consumequeue in storePathRootDir.",
    ),
    ("storePathIndex", "Directory of the index by key. Default: index in storePathRootDir."),
    (
        "storeCheckpoint",
        "File that says how far the store is synced. Default: checkpoint in storePathRootDir.",
    ),
    ("abortFile", "File that is there while the broker runs. Default: abort in storePathRootDir."),
    ("storePathDLedgerCommitLog", "Directory of the replicated CommitLog."),
    ("readOnlyCommitLogStorePaths", "Further directories of a CommitLog that are only read."),
    ("mappedFileSizeCommitLog", "Bytes of a file of the CommitLog."),
    ("mappedFileSizeConsumeQueue", "Bytes of a file of a queue; 20 for each message."),
    ("mappedFileSizeConsumeQueueExt", "Bytes of a file of a queue's extension."),
    ("enableConsumeQueueExt", "Whether queues have an extension for SQL filters."),
    ("bitMapLengthConsumeQueueExt", "Bits of an entry in a queue's extension."),
    (
        "flushDiskType",
        "When a send is answered: SYNC_FLUSH after its message is on the disk, ASYNC_FLUSH before.",
    ),
    (
        "brokerRole",
        "Whether the broker is a master that waits for slaves, one that does not, or a slave.",
    ),
    ("flushIntervalCommitLog", "Milliseconds between two syncs of the CommitLog with ASYNC_FLUSH."),
    ("flushCommitLogTimed", "Whether the CommitLog is synced at fixed times."),
    ("flushCommitLogLeastPages", "Pages of 4 KiB that must wait for a sync of the CommitLog."),
    ("flushCommitLogThoroughInterval", "Milliseconds after which fewer pages are synced, too."),
    ("commitIntervalCommitLog", "Milliseconds between two writes out of the off-heap pool."),
    ("commitCommitLogLeastPages", "Pages of 4 KiB that must wait for a write out of the pool."),
    ("commitCommitLogThoroughInterval", "Milliseconds after which fewer pages are written, too."),
    ("flushIntervalConsumeQueue", "Milliseconds between two syncs of the queues."),
    ("flushConsumeQueueLeastPages", "Pages of 4 KiB that must wait for a sync of a queue."),
    (
        "flushConsumeQueueThoroughInterval",
        "Milliseconds after which fewer pages of a queue are synced, too.",
    ),
    ("syncFlushTimeout", "Milliseconds that a send waits for the disk with SYNC_FLUSH."),
    ("slaveTimeout", "Milliseconds that a send waits for a slave."),
    ("useReentrantLockWhenPutMessage", "Which kind of lock the Java broker appends under."),
    ("cleanResourceInterval", "Milliseconds between two looks for files to delete."),
    (
        "deleteCommitLogFilesInterval",
        "Milliseconds between two deletions of files of the CommitLog.",
    ),
    ("deleteConsumeQueueFilesInterval", "Milliseconds between two deletions of files of queues."),
    (
        "destroyMapedFileIntervalForcibly",
        "Milliseconds after which a file is deleted although it is read.",
    ),
    ("redeleteHangedFileInterval", "Milliseconds between two tries to delete a file that is read."),
    ("deleteWhen", "Hours of the day at which old messages are deleted, with ; between several."),
    ("fileReservedTime", "Hours for which messages are kept."),
    (
        "diskMaxUsedSpaceRatio",
        "Percent of the disk from which old messages are deleted at any hour.",
    ),
    (
        "cleanFileForciblyEnable",
        "Whether messages are deleted before their time when the disk is almost full.",
    ),
    (
        "diskSpaceCleanForciblyRatio",
        "Part of the disk, such as 0.85, from which messages are deleted before their time.",
    ),
    ("diskSpaceWarningLevelRatio", "Part of the disk, such as 0.90, from which sends are refused."),
    ("metricsExporterType", "PROM serves /metrics for Prometheus, /healthz and /readyz."),
    ("metricsPromExporterHost", "The address at which it does."),
    ("metricsPromExporterPort", "The port at which it does."),
    ("putMsgIndexHightWater", "Not used by RocketMQ either."),
    ("maxMessageSize", "Bytes of a message's body, or of a whole batch."),
    ("checkCRCOnRecover", "Whether recovery verifies checksums; it always does."),
    ("flushLeastPagesWhenWarmMapedFile", "Pages after which a file that is prepared is synced."),
    ("warmMapedFileEnable", "Whether new files of the CommitLog are prepared in memory."),
    ("directIo", "Whether the CommitLog is written past the page cache, through a ring."),
    ("directIoRingSize", "Bytes of that ring: the newest part of the CommitLog, kept in memory."),
    ("maxTransferBytesOnMessageInMemory", "Bytes in one answer to a pull from memory."),
    ("maxTransferCountOnMessageInMemory", "Messages in one answer to a pull from memory."),
    ("maxTransferBytesOnMessageInDisk", "Bytes in one answer to a pull from the disk."),
    ("maxTransferCountOnMessageInDisk", "Messages in one answer to a pull from the disk."),
    (
        "accessMessageInMemoryMaxRatio",
        "Percent of the memory that is taken to hold the newest messages.",
    ),
    ("messageIndexEnable", "Whether messages can be found by key."),
    ("messageIndexSafe", "Whether the index is rebuilt from its last synced file after a crash."),
    ("maxHashSlotNum", "Hash slots of an index file; 4 bytes each."),
    ("maxIndexNum", "Entries of an index file; 20 bytes each."),
    ("maxMsgsNumBatch", "Messages in one answer to a query by key."),
    ("defaultQueryMaxNum", "Messages in one answer to a query by unique key."),
    (
        "haListenPort",
        "TCP port for slaves. It is open when this key or brokerRole is set; unset, it is listenPort + 1.",
    ),
    ("haSendHeartbeatInterval", "Milliseconds between two heartbeats between master and slave."),
    ("haHousekeepingInterval", "Milliseconds after which a silent slave is cut off."),
    ("haTransferBatchSize", "Bytes sent to a slave at once."),
    (
        "haMasterAddress",
        "HOST:PORT where the master listens for slaves. Unset, a slave asks its name servers.",
    ),
    ("haFlowControlEnable", "Whether slaves catch up no faster than maxHaTransferByteInSecond."),
    (
        "maxHaTransferByteInSecond",
        "Bytes a second by which a slave catches up, besides new messages.",
    ),
    ("haSlaveFallbehindMax", "Bytes behind from which a slave does not count."),
    (
        "messageDelayLevel",
        "The delays of the levels 1, 2, …, with a blank between: 30s, 5m, 1h, 1d.",
    ),
    ("flushDelayOffsetInterval", "Milliseconds between two writes of the delay levels' offsets."),
    ("enableScheduleMessageStats", "Whether statistics of delayed messages are kept."),
    (
        "enableScheduleAsyncDeliver",
        "Whether delayed messages are delivered without waiting for each.",
    ),
    ("scheduleAsyncDeliverMaxPendingLimit", "Delayed messages under delivery at once."),
    ("scheduleAsyncDeliverMaxResendNum2Blocked", "Failures after which a delay level waits."),
    ("offsetCheckInSlave", "Whether a slave checks the offsets of pulls."),
    ("duplicationEnable", "Whether the log may be duplicated."),
    ("debugLockEnable", "Whether long-held locks are logged."),
    ("diskFallRecorded", "Whether it is recorded how far consumers are behind on the disk."),
    (
        "osPageCacheBusyTimeOutMills",
        "Milliseconds for which one append may hold the log before sends are refused as overload.",
    ),
    (
        "transientStorePoolEnable",
        "Whether messages are first written to memory outside the page cache; a killed process loses them.",
    ),
    ("transientStorePoolSize", "Buffers of that memory, 16 MiB each."),
    (
        "fastFailIfNoBufferInStorePool",
        "Whether sends are refused when no buffer is free; they always are.",
    ),
    ("enableDLegerCommitLog", "Whether the brokers of this name elect their leader (DLedger)."),
    ("dLegerGroup", "Name of those that elect; `brokerName` unless set."),
    ("dLegerPeers", "All members with their addresses: `n0-HOST:PORT;n1-HOST:PORT;n2-HOST:PORT`."),
    ("dLegerSelfId", "This member's name in `dLegerPeers`."),
    (
        "dLegerWriteNames",
        "Whether clients may send through followers, too: routes have a further broker name for each (hotfire's own).",
    ),
    ("preferredLeaderId", "The member that leads whenever its log allows it."),
    ("isEnableBatchPush", "Whether replication sends several entries at once."),
    ("enableLmq", "Whether light queues are enabled."),
    ("enableMultiDispatch", "Whether a message may be in several light queues."),
    ("maxLmqConsumeQueueNum", "Light queues at most."),
    ("timerWheelEnable", "Whether messages may be delayed to any time (5.x)."),
    ("timerMaxDelaySec", "Seconds that a message may be delayed (5.x)."),
    ("storePathEpochFile", "File of the masters' epochs (5.x)."),
    ("haMaxTimeSlaveNotCatchup", "Milliseconds behind from which a slave is out of sync (5.x)."),
    ("haMaxGapNotInSync", "Bytes behind from which a slave is out of sync (5.x)."),
    (
        "inSyncReplicas",
        "Copies that a send waits for with SYNC_MASTER, the master's among them; at least 2 (5.x).",
    ),
    ("minInSyncReplicas", "Copies without which sends are refused (5.x)."),
    ("totalReplicas", "Copies of the log, the master's included (5.x)."),
    ("allAckInSyncStateSet", "Whether a send waits for all copies that are in sync (5.x)."),
    ("putMessageTimeout", "Milliseconds that storing a message may take (5.x)."),
    ("pullBatchMaxMessageCount", "Messages in one answer to a pull (5.x)."),
    ("maxConsumeQueueScan", "Entries of a queue that one pull looks at (5.x)."),
    ("storeType", "Kind of the store (5.x)."),
    ("enableRunningFlagsInFlush", "Whether a failed sync is remembered; it always is (5.x)."),
    ("maxRecoveryCommitlogFiles", "Files of the CommitLog that recovery reads (5.x)."),
    ("deleteFileBatchMax", "Files deleted at once (5.x)."),
    (
        "delaysInMemoryMax",
        "Delayed messages whose times are kept in memory; the rest waits in its queue (hotfire's own).",
    ),
    ("consumeQueueFilesOpenMax", "Files of queues that are open at once (hotfire's own)."),
    (
        "consumeQueueSyncsMax",
        "Queues that are synced one by one; more are synced with the whole file system (hotfire's own).",
    ),
    (
        "unflushedBytesMax",
        "Bytes of the log that may wait for their sync before sends wait (hotfire's own).",
    ),
    (
        "delaysInMemoryMax",
        "Delayed messages that are kept in memory before they go into a file (hotfire's own).",
    ),
    ("coldReadsMax", "Reads from the disk at the same time (hotfire's own)."),
    (
        "coldReadBytesPerSecondMax",
        "Bytes a second that are read from the disk for consumers that are behind (hotfire's own).",
    ),
    // The name server.
    ("kvConfigPath", "File of the name server's key-value table."),
    ("configStorePath", "File that the name server writes its configuration to."),
    ("productEnvName", "Name of the environment."),
    ("clusterTest", "Whether unknown topics are looked up at another cluster."),
    ("orderMessageEnable", "Whether routes carry the settings of ordered topics."),
    (
        "returnOrderTopicConfigToBroker",
        "Whether brokers are answered the settings of ordered topics.",
    ),
    // The network.
    ("serverWorkerThreads", "Threads that handle requests."),
    ("serverCallbackExecutorThreads", "Threads for callbacks."),
    ("serverSelectorThreads", "Threads that read sockets."),
    ("serverOnewaySemaphoreValue", "Requests without an answer at work at once."),
    ("serverAsyncSemaphoreValue", "Asynchronous requests at work at once."),
    ("serverChannelMaxIdleTimeSeconds", "Seconds after which a silent connection is closed."),
    ("serverSocketSndBufSize", "Bytes of a connection's send buffer."),
    ("serverSocketRcvBufSize", "Bytes of a connection's receive buffer."),
    ("serverSocketBacklog", "Connections that may wait to be accepted."),
    ("writeBufferHighWaterMark", "Bytes from which a connection is taken for full."),
    ("writeBufferLowWaterMark", "Bytes below which a full connection is free again."),
    ("serverPooledByteBufAllocatorEnable", "Whether buffers are pooled."),
    ("useEpollNativeSelector", "Whether epoll is used directly; it always is."),
    ("clientWorkerThreads", "Threads of outgoing connections."),
    ("clientCallbackExecutorThreads", "Threads for callbacks of outgoing requests."),
    ("clientOnewaySemaphoreValue", "Outgoing requests without an answer at once."),
    ("clientAsyncSemaphoreValue", "Outgoing asynchronous requests at once."),
    ("connectTimeoutMillis", "Milliseconds that a connection to a name server may take."),
    ("channelNotActiveInterval", "Not used by RocketMQ either."),
    (
        "clientChannelMaxIdleTimeSeconds",
        "Seconds after which a silent outgoing connection is closed.",
    ),
    ("clientSocketSndBufSize", "Bytes of an outgoing connection's send buffer."),
    ("clientSocketRcvBufSize", "Bytes of an outgoing connection's receive buffer."),
    ("clientPooledByteBufAllocatorEnable", "Whether buffers of outgoing connections are pooled."),
    (
        "clientCloseSocketIfTimeout",
        "Whether a connection is closed when an answer does not come in time.",
    ),
    ("useTLS", "The same as tls.enable."),
    (
        "tls.server.mode",
        "Which connections are taken: permissive (plain ones and those with TLS), disabled (plain ones) or \
         enforcing (those with TLS).",
    ),
    (
        "tls.enable",
        "Whether this server connects to others with TLS. Default: whether tls.server.mode is enforcing.",
    ),
    ("tls.config.file", "A file with further keys of TLS, which count above these."),
    (
        "tls.test.mode.enable",
        "Whether the server's certificate is one that it makes at its start. Default: where none is given.",
    ),
    (
        "tls.server.certPath",
        "File of the server's certificate, and of those between it and its authority.",
    ),
    ("tls.server.keyPath", "File of the certificate's private key."),
    ("tls.server.keyPassword", "What opens that key, if it is encrypted."),
    (
        "tls.server.need.client.auth",
        "Whether clients show a certificate: none, optional or require.",
    ),
    (
        "tls.server.authClient",
        "Whether clients' certificates must be of an authority that is trusted.",
    ),
    ("tls.server.trustCertPath", "File of the authorities of clients' certificates."),
    ("tls.client.certPath", "File of the certificate that is shown to other servers."),
    ("tls.client.keyPath", "File of its private key."),
    ("tls.client.keyPassword", "What opens that key, if it is encrypted."),
    (
        "tls.client.authServer",
        "Whether other servers' certificates must be of an authority that is trusted.",
    ),
    ("tls.client.trustCertPath", "File of the authorities of other servers' certificates."),
    ("tls.ciphers", "Ciphers to be used. They are those of TLS 1.2 and 1.3 that are safe today."),
    ("tls.protocols", "Versions to be used. They are TLS 1.2 and 1.3."),
];
