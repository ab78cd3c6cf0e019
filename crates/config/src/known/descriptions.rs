//! The description of every configuration key, and the advice given for ignored keys.

/// Returns the description of a key, or an empty string if it has none. A test requires a
/// description for every key.
pub fn description(name: &str) -> &'static str {
    DESCRIPTIONS.iter().find(|(known, _)| *known == name).map_or("", |(_, text)| text)
}

/// Returns the advice for a user who has set an ignored key.
pub fn advice(name: &str) -> &'static str {
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    if has(&["ThreadPool", "Threads", "ThreadNums", "PoolNums", "QueueCapacity", "Semaphore"]) {
        "remove the line; requests run as tasks, so there is no thread pool to size"
    } else if has(&["SndBufSize", "RcvBufSize", "WaterMark", "ByteBuf", "Epoll"]) {
        "remove the line; the kernel sizes socket buffers within net.ipv4.tcp_wmem and tcp_rmem"
    } else if has(&["haTransfer", "haMax", "Slave", "Replicas", "InSync"])
        || has(&["EpochFile", "DLedger", "BatchPush", "controller"])
    {
        "remove the line; configure replication with brokerRole and inSyncReplicas, or with \
         enableDLegerCommitLog"
    } else if has(&["ilter"]) {
        "remove the line; tag and SQL92 filters work without it"
    } else if has(&["timerWheelEnable", "recallMessageEnable"]) {
        "remove the line; timer messages and recall are always enabled"
    } else if has(&["transaction", "Transaction"]) {
        "remove the line; use transactionTimeOut, transactionCheckMax and transactionCheckInterval"
    } else if has(&["rocketmqHome", "configStorePath"]) {
        "pass the configuration file with -c"
    } else if has(&["fetchNamesrvAddr"]) {
        "set namesrvAddr instead"
    } else if has(&["Stats", "commercial"]) {
        "remove the line; use the Prometheus metrics or `hotfire bench` instead"
    } else if has(&["isolateLog"]) {
        "use --log to configure logging"
    } else if has(&["destroyMaped", "redeleteHanged"]) {
        "remove the line; readers never block the deletion of a file"
    } else {
        "remove the line"
    }
}

const DESCRIPTIONS: &[(&str, &str)] = &[
    // Broker keys.
    (
        "rocketmqHome",
        "RocketMQ's installation directory, in which a broker also looks for \
         conf/plain_acl.yml. Default: $ROCKETMQ_HOME.",
    ),
    ("namesrvAddr", "Name servers of the cluster, as HOST:PORT separated by semicolons."),
    (
        "fetchNamesrvAddrByAddressServer",
        "Whether to fetch the name server addresses from an HTTP address server.",
    ),
    ("brokerClusterName", "Name of the cluster that the broker belongs to."),
    ("brokerName", "Broker name, shared by all replicas of the broker. Default: the host name."),
    ("brokerId", "ID of this replica within its broker name. The master has ID 0."),
    ("brokerIP1", "IP address or host name advertised to clients, without a port."),
    ("brokerIP2", "IP address or host name advertised to slaves. Default: brokerIP1."),
    (
        "advertisedPort",
        "Port advertised to clients, if a NAT maps it to the listen port. 0 advertises the listen \
         port. Specific to hotfire.",
    ),
    (
        "haAdvertisedPort",
        "Port advertised to slaves, if a NAT maps it to haListenPort. 0 advertises haListenPort. \
         Specific to hotfire.",
    ),
    (
        "gatewayAdvertiseAddress",
        "Address of the gateway's first port in routes, as HOST:PORT or @FILE. Default: the local \
         address of the client's connection.",
    ),
    (
        "gatewayBrokerNames",
        "Broker names in the order of their ports, separated by commas. A - reserves a port. \
         Default: the cluster's only name.",
    ),
    (
        "gatewayListTopics",
        "Whether the gateway lists the names of all topics, which RocketMQ's dashboard and exporter \
         need. Any client can then read those names without an account.",
    ),
    (
        "gatewayAutoAddBrokers",
        "Whether a name that continues the series in gatewayBrokerNames, such as broker-b after \
         broker-a, gets its port when it registers.",
    ),
    ("listenPort", "TCP port to listen on."),
    (
        "vipPortEnable",
        "Whether to also listen on the VIP port (listenPort - 2), which the dashboard and some \
         clients use. Specific to hotfire.",
    ),
    ("grpcEnable", "Whether to serve RocketMQ 5's gRPC SDKs. Specific to hotfire."),
    (
        "grpcServerPort",
        "Port of the gRPC endpoint, on the host of the listen address. If the key is not set and \
         the port is in use, the broker starts without gRPC.",
    ),
    ("brokerPermission", "Client permissions: 2 write, 4 read, 6 both."),
    ("defaultTopicQueueNums", "Maximum number of queues of an automatically created topic."),
    ("autoCreateTopicEnable", "Whether the first send to an unknown topic creates the topic."),
    ("autoCreateSubscriptionGroup", "Whether an unknown consumer group is created on first use."),
    ("clusterTopicEnable", "Whether to create a topic named after the cluster."),
    ("brokerTopicEnable", "Whether to create a topic named after the broker."),
    ("messageStorePlugIn", "Java plugin classes that wrap the store."),
    ("msgTraceTopicName", "Name of the message trace topic."),
    ("traceTopicEnable", "Whether to create the message trace topic at startup."),
    ("traceOn", "Whether send responses allow producers to trace their messages."),
    ("sendMessageThreadPoolNums", "Number of threads that handle sends."),
    ("putMessageFutureThreadPoolNums", "Number of threads that write send responses."),
    ("pullMessageThreadPoolNums", "Number of threads that handle pulls."),
    ("processReplyMessageThreadPoolNums", "Number of threads that handle reply messages."),
    ("queryMessageThreadPoolNums", "Number of threads that handle message queries."),
    ("adminBrokerThreadPoolNums", "Number of threads that handle admin requests."),
    ("clientManageThreadPoolNums", "Number of threads that handle client registrations."),
    ("consumerManageThreadPoolNums", "Number of threads that handle consumer offset requests."),
    ("heartbeatThreadPoolNums", "Number of threads that handle heartbeats."),
    ("endTransactionThreadPoolNums", "Number of threads that commit and roll back transactions."),
    (
        "sendThreadPoolQueueCapacity",
        "Maximum number of sends in flight. Further sends are rejected as overload.",
    ),
    ("putThreadPoolQueueCapacity", "Maximum number of send responses waiting for a thread."),
    (
        "pullThreadPoolQueueCapacity",
        "Maximum number of pulls in flight. Further pulls are rejected as overload.",
    ),
    ("replyThreadPoolQueueCapacity", "Maximum number of reply messages waiting for a thread."),
    ("queryThreadPoolQueueCapacity", "Maximum number of queries waiting for a thread."),
    (
        "clientManagerThreadPoolQueueCapacity",
        "Maximum number of client registrations waiting for a thread.",
    ),
    (
        "consumerManagerThreadPoolQueueCapacity",
        "Maximum number of offset requests waiting for a thread.",
    ),
    ("heartbeatThreadPoolQueueCapacity", "Maximum number of heartbeats waiting for a thread."),
    (
        "endTransactionPoolQueueCapacity",
        "Maximum number of commits and rollbacks waiting for a thread.",
    ),
    (
        "flushConsumerOffsetInterval",
        "Interval, in milliseconds, at which a snapshot of offsets and metadata is written.",
    ),
    (
        "flushConsumerOffsetHistoryInterval",
        "Interval, in milliseconds, at which the consumer offset history is written.",
    ),
    (
        "duplicateSendWindow",
        "Deduplication window, in milliseconds. A message that is resent within the window is \
         stored only once. 0 disables deduplication. Specific to hotfire.",
    ),
    (
        "consumerStallTime",
        "Time without progress after which a consumer group's queue is reported, in milliseconds. \
         Specific to hotfire.",
    ),
    (
        "rocketmq.broker.rebalance.lockMaxLiveTime",
        "Lease of an ordered consumer's queue lock, in milliseconds. Clients trust a lock for 30 s, \
         so add a margin for their longest listener call. RocketMQ reads it as a JVM property.",
    ),
    ("rejectTransactionMessage", "Whether to reject transactional messages."),
    (
        "filterServerNums",
        "Number of filter server processes, which filter messages with Java classes.",
    ),
    (
        "longPollingEnable",
        "Whether a pull that finds no messages waits for a new message (long polling).",
    ),
    (
        "shortPollingTimeMills",
        "Time, in milliseconds, that an empty pull waits if long polling is disabled.",
    ),
    (
        "notifyConsumerIdsChangedEnable",
        "Whether to notify consumers immediately when their group's membership changes.",
    ),
    ("highSpeedMode", "Unused, also in RocketMQ."),
    ("commercialEnable", "Whether to collect billing statistics."),
    ("commercialTimerCount", "Weight of a timer message in billing statistics."),
    ("commercialTransCount", "Weight of a transactional message in billing statistics."),
    ("commercialBigCount", "Weight of a large message in billing statistics."),
    ("commercialBaseCount", "Weight of an ordinary message in billing statistics."),
    ("transferMsgByHeap", "Whether pulled messages are copied through the Java heap."),
    ("maxDelayTime", "Unused, also in RocketMQ."),
    ("regionId", "Region name, which producers record in message traces."),
    (
        "siteName",
        "Site of this replica, which `cluster add-standby` sets. With a site, the learners of a replica group are its standby, and no route lists them.",
    ),
    ("zoneName", "Failure zone of this replica. `cluster check` warns if a quorum shares a zone."),
    ("registerBrokerTimeoutMills", "Timeout, in milliseconds, for registering with a name server."),
    (
        "shutdownDrainTime",
        "Time, in milliseconds, for which a stopping broker keeps serving after it has left the \
         routes. 35000 exceeds the clients' route refresh. A second signal ends the drain. \
         Specific to hotfire.",
    ),
    (
        "waitForJoin",
        "Whether a new broker keeps the cluster's system topics out of the routes until `hotfire \
         broker join`, so that RocketMQ's proxy and clients ignore it. Specific to hotfire.",
    ),
    ("slaveReadEnable", "Whether consumers with a large lag are redirected to a slave."),
    (
        "disableConsumeIfConsumerReadSlowly",
        "Whether to disable consumer groups whose lag exceeds consumerFallbehindThreshold.",
    ),
    ("consumerFallbehindThreshold", "Lag, in bytes, above which a consumer group is disabled."),
    (
        "brokerFastFailureEnable",
        "Whether to reject requests that have waited longer than their waitTimeMillsIn*Queue \
         limit.",
    ),
    ("waitTimeMillsInSendQueue", "Time, in milliseconds, after which a waiting send is rejected."),
    ("waitTimeMillsInPullQueue", "Time, in milliseconds, after which a waiting pull is rejected."),
    (
        "waitTimeMillsInHeartbeatQueue",
        "Time, in milliseconds, after which a waiting heartbeat is rejected.",
    ),
    (
        "waitTimeMillsInTransactionQueue",
        "Time, in milliseconds, after which a waiting commit or rollback is rejected.",
    ),
    (
        "startAcceptSendRequestTimeStamp",
        "Unix time, in milliseconds, before which sends are rejected.",
    ),
    ("enableCalcFilterBitMap", "Whether SQL filters are precomputed when a message is stored."),
    (
        "expectConsumerNumUseFilter",
        "Expected number of consumer groups per topic that use SQL filters.",
    ),
    (
        "maxErrorRateOfBloomFilter",
        "Maximum false positive rate, in percent, of the Bloom filter for SQL filters.",
    ),
    (
        "filterDataCleanTimeSpan",
        "Time, in milliseconds, for which the filter of a departed consumer group is kept.",
    ),
    ("filterSupportRetry", "Whether SQL filters apply to retried messages."),
    ("enablePropertyFilter", "Whether consumers may use SQL92 filters."),
    ("compressedRegister", "Whether name server registrations are compressed."),
    ("forceRegister", "Whether the broker registers even if its topics are unchanged."),
    (
        "registerNameServerPeriod",
        "Interval, in milliseconds, between registrations with the name servers.",
    ),
    (
        "transactionTimeOut",
        "Time, in milliseconds, before the first check of a pending transaction.",
    ),
    ("transactionCheckMax", "Maximum number of checks per pending transaction."),
    (
        "transactionCheckInterval",
        "Interval, in milliseconds, between checks of pending transactions.",
    ),
    (
        "aclEnable",
        "Whether to authenticate and authorize clients with ACLs. A name server checks only \
         administrative writes.",
    ),
    (
        "aclFile",
        "Path of the ACL file. Default: plain_acl.yml next to the configuration file, or else \
         conf/plain_acl.yml in rocketmqHome. Without aclEnable: config/users.yml in the store. \
         Specific to hotfire.",
    ),
    ("authenticationEnabled", "Whether to verify the signatures of requests, as in RocketMQ 5."),
    ("authorizationEnabled", "Whether to check the permissions of accounts, as in RocketMQ 5."),
    ("authenticationWhitelist", "Comma-separated remoting request codes that need no signature."),
    ("authorizationWhitelist", "Comma-separated remoting request codes that need no permission."),
    (
        "initAuthenticationUser",
        "Administrator that is added once, as JSON with username and password.",
    ),
    (
        "innerClientAuthenticationCredentials",
        "Second administrator that is added once, as JSON with accessKey and secretKey.",
    ),
    ("migrateAuthFromV1Enabled", "Whether a new account file starts as a copy of plain_acl.yml."),
    ("storeReplyMessageEnable", "Whether to store reply messages."),
    ("enableDetailStat", "Whether to collect statistics per queue."),
    ("autoDeleteUnusedStats", "Whether to delete the statistics of deleted topics."),
    ("isolateLogEnable", "Whether each broker in a process has its own log files."),
    ("configBlackList", "Keys that cannot be changed at runtime, separated by semicolons."),
    ("enableControllerMode", "Whether a RocketMQ controller elects the master."),
    ("controllerAddr", "Addresses of the RocketMQ controllers."),
    ("brokerHeartbeatInterval", "Interval, in milliseconds, between heartbeats to the controller."),
    (
        "brokerNotActiveTimeoutMillis",
        "Time, in milliseconds, after which the controller considers a silent broker dead.",
    ),
    (
        "recallMessageEnable",
        "Whether delayed messages can be recalled. hotfire always allows recall.",
    ),
    (
        "metricsExporterType",
        "PROM serves /metrics (Prometheus), /healthz and /readyz over HTTP. DISABLE turns the \
         endpoint off.",
    ),
    ("metricsPromExporterHost", "Address that the metrics endpoint listens on."),
    ("metricsPromExporterPort", "Port that the metrics endpoint listens on."),
    (
        "metricsSeriesPerMetricMax",
        "Maximum number of series of each metric with a topic or group label. The highest values \
         are kept. 0 means no limit. Specific to hotfire.",
    ),
    // Unsupported RocketMQ 5 keys.
    ("rejectPullConsumerEnable", "Whether pull consumers are rejected."),
    ("enableSlaveActingMaster", "Whether a slave acts as the master while the master is down."),
    ("enableRemoteEscape", "Whether an acting master forwards due messages to other brokers."),
    (
        "syncMasterFlushOffsetWhenStartup",
        "Whether a restarted master recovers its flush offset from a slave.",
    ),
    ("asyncLearner", "Whether this slave is excluded from the in-sync replicas."),
    ("lockInStrictMode", "Whether a queue lock requires a majority of the replicas."),
    ("defaultMessageRequestMode", "Consumption mode of groups that have no mode of their own."),
    ("priorityOrderAsc", "Whether a larger message priority is more urgent."),
    (
        "popFromRetryProbabilityForPriority",
        "Percentage of the pops of a priority topic that read retries first.",
    ),
    ("configManagerVersion", "Format of the metadata. v2 is stored in RocksDB."),
    (
        "enabledAppendPropCRC",
        "Whether a checksum of the whole message is stored. hotfire always stores one.",
    ),
    ("forceVerifyPropCRC", "Whether recovery requires the checksum property."),
    ("timerStopEnqueue", "Whether the scheduling of timer messages is suspended."),
    ("timerStopDequeue", "Whether the delivery of timer messages is suspended."),
    ("enableControllerInNamesrv", "Whether the name server also runs a RocketMQ controller."),
    (
        "supportActingMaster",
        "Whether routes present a slave as the master while the master is down.",
    ),
    ("enableAllTopicList", "Whether clients may list all topics."),
    ("enableTopicList", "Whether clients may list the topics of a cluster or unit."),
    // Store keys.
    (
        "storePathRootDir",
        "Root directory of the store. Default: ./hotfire-data, or RocketMQ's ~/store if only that \
         store exists.",
    ),
    ("storePathCommitLog", "Directory of the CommitLog. Default: commitlog in storePathRootDir."),
    (
        "storePathConsumeQueue",
        "Directory of the ConsumeQueues. Default: consumequeue in storePathRootDir.",
    ),
    ("storePathIndex", "Directory of the key index. Default: index in storePathRootDir."),
    (
        "storeCheckpoint",
        "Path of the checkpoint file, which records the flushed offsets. Default: checkpoint in \
         storePathRootDir.",
    ),
    (
        "abortFile",
        "Path of the marker file that exists while the broker is running. Default: abort in \
         storePathRootDir.",
    ),
    (
        "storePathDLedgerCommitLog",
        "Directory of RocketMQ's DLedger CommitLog, for `hotfire store import`. A broker refuses \
         to start while this directory contains files.",
    ),
    ("readOnlyCommitLogStorePaths", "Additional read-only CommitLog directories."),
    (
        "mappedFileSizeCommitLog",
        "Size of a CommitLog segment, in bytes. A log that is replicated or backed up keeps its size.",
    ),
    (
        "mappedFileSizeConsumeQueue",
        "Size of a ConsumeQueue file, in bytes. Each message uses 20 bytes.",
    ),
    ("mappedFileSizeConsumeQueueExt", "Size of a ConsumeQueue extension file, in bytes."),
    ("enableConsumeQueueExt", "Whether ConsumeQueues have extension files for SQL filters."),
    (
        "bitMapLengthConsumeQueueExt",
        "Length, in bits, of the filter bitmap in a ConsumeQueue extension entry.",
    ),
    (
        "flushDiskType",
        "SYNC_FLUSH acknowledges a send after the message is flushed to disk. ASYNC_FLUSH \
         acknowledges it before the flush.",
    ),
    (
        "brokerRole",
        "Replication role. A SYNC_MASTER waits for slaves before it acknowledges a send, an \
         ASYNC_MASTER does not, and a SLAVE replicates a master.",
    ),
    (
        "flushIntervalCommitLog",
        "Interval, in milliseconds, between CommitLog flushes with ASYNC_FLUSH.",
    ),
    ("flushCommitLogTimed", "Whether the CommitLog is flushed at fixed intervals."),
    (
        "flushCommitLogLeastPages",
        "Minimum number of dirty 4 KiB pages for a periodic CommitLog flush.",
    ),
    (
        "flushCommitLogThoroughInterval",
        "Time, in milliseconds, after which the CommitLog is flushed regardless of \
         flushCommitLogLeastPages.",
    ),
    (
        "commitIntervalCommitLog",
        "Interval, in milliseconds, between writes from the transient store pool to the CommitLog.",
    ),
    (
        "commitCommitLogLeastPages",
        "Minimum number of buffered 4 KiB pages for a write from the transient store pool.",
    ),
    (
        "commitCommitLogThoroughInterval",
        "Time, in milliseconds, after which the transient store pool is written regardless of \
         commitCommitLogLeastPages.",
    ),
    (
        "flushIntervalConsumeQueue",
        "Maximum interval, in milliseconds, between ConsumeQueue flushes. A flush also follows \
         64 MiB of log, or a pause in the sends. The default in a replica group is 30000.",
    ),
    (
        "flushConsumeQueueLeastPages",
        "Minimum number of dirty 4 KiB pages for a ConsumeQueue flush.",
    ),
    (
        "flushConsumeQueueThoroughInterval",
        "Time, in milliseconds, after which a ConsumeQueue is flushed regardless of \
         flushConsumeQueueLeastPages.",
    ),
    ("syncFlushTimeout", "Time, in milliseconds, that a send waits for the flush with SYNC_FLUSH."),
    ("slaveTimeout", "Time, in milliseconds, that a send waits for replication."),
    (
        "useReentrantLockWhenPutMessage",
        "Whether the Java broker appends under a mutex instead of a spin lock.",
    ),
    ("cleanResourceInterval", "Interval, in milliseconds, between checks for files to delete."),
    (
        "deleteCommitLogFilesInterval",
        "Delay, in milliseconds, between deletions of CommitLog segments.",
    ),
    (
        "deleteConsumeQueueFilesInterval",
        "Delay, in milliseconds, between deletions of ConsumeQueue files.",
    ),
    (
        "destroyMapedFileIntervalForcibly",
        "Time, in milliseconds, after which a file is deleted even if it is still being read.",
    ),
    (
        "redeleteHangedFileInterval",
        "Interval, in milliseconds, between attempts to delete a file that is still being read.",
    ),
    (
        "deleteWhen",
        "Hours of the day at which expired messages are deleted, separated by semicolons.",
    ),
    ("fileReservedTime", "Message retention time, in hours."),
    (
        "diskMaxUsedSpaceRatio",
        "Disk usage, in percent, above which expired messages are deleted regardless of \
         deleteWhen.",
    ),
    (
        "cleanFileForciblyEnable",
        "Whether unexpired messages are deleted when the disk is almost full.",
    ),
    (
        "diskSpaceCleanForciblyRatio",
        "Disk usage, such as 0.85 or 85, above which unexpired messages are deleted.",
    ),
    (
        "diskSpaceKeepUnconsumed",
        "Whether forced deletion stops at unconsumed messages and unhandled dead letters, so that \
         a full disk rejects sends instead. `hotfire cluster init` enables it.",
    ),
    (
        "diskSpaceWarningLevelRatio",
        "Disk usage, such as 0.90 or 90, above which sends are rejected.",
    ),
    ("putMsgIndexHightWater", "Unused, also in RocketMQ."),
    ("maxMessageSize", "Maximum size of a message body or of a whole batch, in bytes."),
    ("checkCRCOnRecover", "Whether recovery verifies checksums. hotfire always verifies them."),
    (
        "flushLeastPagesWhenWarmMapedFile",
        "Number of pages between flushes while a new segment is warmed up.",
    ),
    ("warmMapedFileEnable", "Whether new CommitLog segments are preloaded into memory."),
    (
        "directIo",
        "Whether the CommitLog is written with direct I/O through a ring buffer, bypassing the \
         page cache. Specific to hotfire.",
    ),
    (
        "directIoRingSize",
        "Size, in bytes, of the direct I/O ring buffer, which keeps the tail of the CommitLog in \
         memory. Specific to hotfire.",
    ),
    (
        "maxTransferBytesOnMessageInMemory",
        "Maximum size, in bytes, of a pull response served from memory.",
    ),
    (
        "maxTransferCountOnMessageInMemory",
        "Maximum number of messages in a pull response served from memory.",
    ),
    (
        "maxTransferBytesOnMessageInDisk",
        "Maximum size, in bytes, of a pull response served from disk.",
    ),
    (
        "maxTransferCountOnMessageInDisk",
        "Maximum number of messages in a pull response served from disk.",
    ),
    (
        "accessMessageInMemoryMaxRatio",
        "Percentage of memory that is assumed to cache the newest messages. A negative value \
         means 0.",
    ),
    ("messageIndexEnable", "Whether to index messages so that they can be queried by key."),
    ("messageIndexSafe", "Whether the index is rebuilt from its last flushed file after a crash."),
    ("maxHashSlotNum", "Number of hash slots per index file. Each slot uses 4 bytes."),
    ("maxIndexNum", "Number of entries per index file. Each entry uses 20 bytes."),
    ("maxMsgsNumBatch", "Maximum number of messages returned by a query by key."),
    ("defaultQueryMaxNum", "Maximum number of messages returned by a query by unique key."),
    (
        "haListenPort",
        "TCP port for master/slave replication. The port is opened only if this key or \
         brokerRole is set. If only brokerRole is set, the port is listenPort + 1.",
    ),
    (
        "haSendHeartbeatInterval",
        "Interval, in milliseconds, between heartbeats on a replication connection.",
    ),
    (
        "haHousekeepingInterval",
        "Time, in milliseconds, after which a silent slave is disconnected.",
    ),
    ("haTransferBatchSize", "Maximum size, in bytes, of a replication batch."),
    (
        "haMasterAddress",
        "Replication address (HOST:PORT) of the master. If unset, a slave gets the address from \
         its name servers.",
    ),
    (
        "haFlowControlEnable",
        "Whether to limit a slave's catch-up rate to maxHaTransferByteInSecond.",
    ),
    (
        "maxHaTransferByteInSecond",
        "Maximum catch-up rate of a slave, in bytes per second, in addition to new messages.",
    ),
    (
        "haSlaveFallbehindMax",
        "Maximum replication lag, in bytes, for a slave to be considered in sync.",
    ),
    (
        "messageDelayLevel",
        "Delays of levels 1, 2 and so on, separated by spaces, such as 30s 5m 1h 1d.",
    ),
    (
        "flushDelayOffsetInterval",
        "Interval, in milliseconds, at which the progress of the delay levels is recorded.",
    ),
    ("enableScheduleMessageStats", "Whether to collect statistics about delayed messages."),
    ("enableScheduleAsyncDeliver", "Whether delayed messages are delivered asynchronously."),
    (
        "scheduleAsyncDeliverMaxPendingLimit",
        "Maximum number of asynchronous deliveries of delayed messages in flight.",
    ),
    (
        "scheduleAsyncDeliverMaxResendNum2Blocked",
        "Number of failed deliveries after which a delay level is blocked.",
    ),
    ("offsetCheckInSlave", "Whether a slave validates the offsets of pulls."),
    ("duplicationEnable", "Whether RocketMQ's log duplication mode is enabled."),
    ("debugLockEnable", "Whether to log locks that are held for a long time."),
    ("diskFallRecorded", "Whether to record consumer lag in CommitLog bytes."),
    (
        "osPageCacheBusyTimeOutMills",
        "Time, in milliseconds, that one append may block the CommitLog before sends are \
         rejected as overload.",
    ),
    (
        "transientStorePoolEnable",
        "Whether messages are first written to memory buffers outside the page cache. Buffered \
         messages are lost if the process is killed.",
    ),
    ("transientStorePoolSize", "Number of 16 MiB buffers in the transient store pool."),
    (
        "fastFailIfNoBufferInStorePool",
        "Whether sends are rejected when the transient store pool is exhausted. hotfire always \
         rejects them.",
    ),
    (
        "enableDLegerCommitLog",
        "Whether the brokers with this broker name form a replica group that elects its leader \
         (DLedger).",
    ),
    ("dLegerGroup", "Name of the replica group. Default: brokerName."),
    (
        "dLegerPeers",
        "IDs and addresses of all replicas in the group: n0-HOST:PORT;n1-HOST:PORT;n2-HOST:PORT.",
    ),
    ("dLegerSelfId", "ID of this replica in dLegerPeers."),
    (
        "dLegerWriteNames",
        "Whether clients may also send through followers. Routes then contain an additional \
         broker name for each follower. Specific to hotfire.",
    ),
    (
        "preferredLeaderId",
        "ID of the replica that becomes the leader whenever its log is up to date.",
    ),
    ("isEnableBatchPush", "Whether DLedger replicates entries in batches."),
    ("enableLmq", "Whether light message queues (LMQ) are enabled."),
    ("enableMultiDispatch", "Whether a message can be dispatched to several light message queues."),
    ("maxLmqConsumeQueueNum", "Maximum number of light message queues."),
    (
        "timerWheelEnable",
        "Whether messages can be delayed to an arbitrary time (RocketMQ 5). hotfire always \
         allows this.",
    ),
    ("timerMaxDelaySec", "Maximum delay of a timer message, in seconds (RocketMQ 5)."),
    ("storePathEpochFile", "Path of the file that records master epochs (RocketMQ 5)."),
    (
        "haMaxTimeSlaveNotCatchup",
        "Maximum replication lag, in milliseconds, for a slave to be in sync (RocketMQ 5).",
    ),
    ("haMaxGapNotInSync", "RocketMQ 5's name for haSlaveFallbehindMax, which takes precedence."),
    (
        "inSyncReplicas",
        "Number of replicas, including the master, that must have a message before a SYNC_MASTER \
         acknowledges it. Values below 2 are treated as 2 (RocketMQ 5).",
    ),
    (
        "minInSyncReplicas",
        "Minimum number of replicas that must have a message before it is acknowledged. Requires \
         SYNC_MASTER, or a replica group whose quorum is at least this large (RocketMQ 5).",
    ),
    (
        "totalReplicas",
        "Number of replicas, including the master, for allAckInSyncStateSet (RocketMQ 5).",
    ),
    (
        "allAckInSyncStateSet",
        "Whether a SYNC_MASTER waits for all totalReplicas replicas (RocketMQ 5).",
    ),
    ("putMessageTimeout", "Timeout, in milliseconds, for storing a message (RocketMQ 5)."),
    ("pullBatchMaxMessageCount", "Maximum number of messages in a pull response (RocketMQ 5)."),
    (
        "maxConsumeQueueScan",
        "Maximum number of ConsumeQueue entries that one pull scans (RocketMQ 5).",
    ),
    ("storeType", "Store implementation (RocketMQ 5)."),
    (
        "enableRunningFlagsInFlush",
        "Whether a failed flush marks the store as failed (RocketMQ 5). In hotfire, it always \
         does.",
    ),
    (
        "maxRecoveryCommitlogFiles",
        "Maximum number of CommitLog segments that recovery reads (RocketMQ 5).",
    ),
    ("deleteFileBatchMax", "Maximum number of files deleted in one pass (RocketMQ 5)."),
    ("consumeQueueFilesOpenMax", "Maximum number of open ConsumeQueue files. Specific to hotfire."),
    (
        "consumeQueueSyncsMax",
        "Maximum number of ConsumeQueues that are flushed individually. With more, the whole \
         file system is flushed instead. Specific to hotfire.",
    ),
    (
        "unflushedBytesMax",
        "Maximum size, in bytes, of unflushed CommitLog data. Above this limit, sends are \
         rejected as overload. Specific to hotfire.",
    ),
    (
        "delaysInMemoryMax",
        "Maximum number of delayed messages whose schedule entries are kept in memory. Further \
         entries spill to files. Specific to hotfire.",
    ),
    (
        "coldReadsMax",
        "Maximum number of concurrent disk reads of data that is not in memory. Specific to \
         hotfire.",
    ),
    (
        "coldReadBytesPerSecondMax",
        "Maximum rate, in bytes per second, of disk reads for lagging consumers. 0 means \
         unlimited. Specific to hotfire.",
    ),
    (
        "diskReserveSize",
        "Bytes that a member of a replica group reserves, and releases when its disk is full. The \
         reserve is at most 1 % of the disk and two segments. Specific to hotfire.",
    ),
    (
        "scrubInterval",
        "Interval, in milliseconds, between the starts of two background verifications of the \
         CommitLog. 0 disables them. Specific to hotfire.",
    ),
    (
        "scrubBytesPerSecondMax",
        "Maximum rate, in bytes per second, of the background verification. Specific to hotfire.",
    ),
    // Keys of the tier.
    (
        "tierUrl",
        "Location of the backup and of tiered messages, as s3://BUCKET/PREFIX. All replicas of a \
         broker name need the same value. Empty disables the tier. Specific to hotfire.",
    ),
    (
        "tierEndpoint",
        "The http or https URL of the S3 server. Required with tierUrl. Specific to hotfire.",
    ),
    (
        "tierCredentialsFile",
        "Path of a properties file with accessKey, secretKey and an optional sessionToken. \
         Changes take effect without a restart. Required with tierUrl. Specific to hotfire.",
    ),
    ("tierRegion", "Region with which bucket requests are signed. Specific to hotfire."),
    (
        "tierVirtualHost",
        "Whether the bucket's name is sent in the host name instead of the path. Specific to \
         hotfire.",
    ),
    (
        "tierCaFile",
        "Path of the PEM certificates that verify an https tierEndpoint. Default: the system's CA \
         bundle. Specific to hotfire.",
    ),
    (
        "tierLocalTime",
        "Time, in milliseconds, for which the CommitLog stays on disk. If it is set, deleteWhen \
         does not apply. Default: fileReservedTime. Specific to hotfire.",
    ),
    (
        "tierUploadInterval",
        "Maximum interval, in milliseconds, between backup uploads. Specific to hotfire.",
    ),
    (
        "tierDeleteDelay",
        "Time, in milliseconds, before an unused object is deleted from the bucket. Specific to \
         hotfire.",
    ),
    (
        "tierCacheBytes",
        "Size, in bytes, of the memory cache for tiered reads. Specific to hotfire.",
    ),
    (
        "tierReadBytesPerSecondMax",
        "Maximum rate, in bytes per second, of tiered reads. 0 means unlimited. Specific to \
         hotfire.",
    ),
    (
        "tierUploadBytesPerSecondMax",
        "Maximum rate, in bytes per second, of uploads to the bucket. 0 means unlimited. Specific \
         to hotfire.",
    ),
    // Name server keys.
    (
        "kvConfigPath",
        "Path of the name server's key-value file. Default: ./hotfire-namesrv/kvConfig.json, or \
         RocketMQ's ~/namesrv/kvConfig.json if only that file exists.",
    ),
    ("configStorePath", "Path of the file to which the name server saves its configuration."),
    ("productEnvName", "Name of the production environment."),
    ("clusterTest", "Whether unknown topics are looked up in another cluster."),
    ("orderMessageEnable", "Whether routes include the configuration of ordered topics."),
    (
        "returnOrderTopicConfigToBroker",
        "Whether registration responses include the configuration of ordered topics.",
    ),
    // Network and TLS keys.
    (
        "bindAddress",
        "IP address to listen on. Default: all interfaces, or 127.0.0.1 for a standalone server \
         or a gateway.",
    ),
    ("socksProxyConfig", "SOCKS proxies for outbound connections."),
    ("serverWorkerThreads", "Number of threads that handle requests."),
    ("serverCallbackExecutorThreads", "Number of threads that run callbacks."),
    ("serverSelectorThreads", "Number of threads that read sockets."),
    ("serverOnewaySemaphoreValue", "Maximum number of one-way requests in flight."),
    ("serverAsyncSemaphoreValue", "Maximum number of asynchronous requests in flight."),
    (
        "serverChannelMaxIdleTimeSeconds",
        "Time, in seconds, after which an idle connection is closed.",
    ),
    ("serverSocketSndBufSize", "Size of a connection's send buffer, in bytes."),
    ("serverSocketRcvBufSize", "Size of a connection's receive buffer, in bytes."),
    ("serverSocketBacklog", "Maximum number of connections waiting to be accepted."),
    (
        "writeBufferHighWaterMark",
        "Number of buffered bytes above which a connection stops accepting writes.",
    ),
    (
        "writeBufferLowWaterMark",
        "Number of buffered bytes below which a connection accepts writes again.",
    ),
    ("serverPooledByteBufAllocatorEnable", "Whether network buffers are pooled."),
    ("useEpollNativeSelector", "Whether to use epoll directly. hotfire always uses epoll."),
    ("clientWorkerThreads", "Number of threads for outbound connections."),
    (
        "clientCallbackExecutorThreads",
        "Number of threads that run the callbacks of outbound requests.",
    ),
    ("clientOnewaySemaphoreValue", "Maximum number of outbound one-way requests in flight."),
    ("clientAsyncSemaphoreValue", "Maximum number of outbound asynchronous requests in flight."),
    ("connectTimeoutMillis", "Timeout, in milliseconds, for connecting to a name server."),
    ("channelNotActiveInterval", "Unused, also in RocketMQ."),
    (
        "clientChannelMaxIdleTimeSeconds",
        "Time, in seconds, after which an idle outbound connection is closed.",
    ),
    ("clientSocketSndBufSize", "Size of an outbound connection's send buffer, in bytes."),
    ("clientSocketRcvBufSize", "Size of an outbound connection's receive buffer, in bytes."),
    (
        "clientPooledByteBufAllocatorEnable",
        "Whether the buffers of outbound connections are pooled.",
    ),
    ("clientCloseSocketIfTimeout", "Whether to close a connection when a request times out."),
    (
        "clusterSecret",
        "Secret of at least 16 bytes that all brokers and name servers share. It authenticates \
         replication, elections and broker registration. Specific to hotfire.",
    ),
    (
        "clusterSecretFile",
        "File that contains the clusterSecret, such as a mounted Kubernetes secret. It is read at \
         startup. Specific to hotfire.",
    ),
    (
        "clusterAuthMode",
        "Treatment of a peer without the clusterSecret: enforcing rejects the peer, and permissive \
         accepts it with a warning, for rolling restarts. Specific to hotfire.",
    ),
    (
        "proxyProtocolTrustedAddresses",
        "Comma-separated IP addresses or CIDR blocks of the load balancers that may pass on a \
         client's address in a PROXY protocol header. Specific to hotfire.",
    ),
    ("useTLS", "Alias of tls.enable."),
    (
        "tls.server.mode",
        "Accepted connections: permissive (TLS and plaintext), disabled (plaintext only) or \
         enforcing (TLS only).",
    ),
    (
        "tls.enable",
        "Whether this server uses TLS for outbound connections. If unset, it is enabled when \
         tls.server.mode is enforcing.",
    ),
    (
        "tls.config.file",
        "Path of a file with additional TLS settings, which override the main configuration. For \
         tls.server.mode and tls.enable, the stricter value applies.",
    ),
    (
        "tls.test.mode.enable",
        "Whether the server uses a self-signed certificate generated at startup. If unset, it \
         does so only when no certificate is configured.",
    ),
    ("tls.server.certPath", "Path of the server's certificate chain."),
    ("tls.server.keyPath", "Path of the server's private key."),
    ("tls.server.keyPassword", "Password of the server's private key, if the key is encrypted."),
    (
        "tls.server.need.client.auth",
        "Whether clients must present a certificate: none, optional or require.",
    ),
    (
        "tls.grpc.need.client.auth",
        "Whether clients of a broker's gRPC port must present a certificate, which the Java and \
         Python SDKs cannot do. inherit uses tls.server.need.client.auth. Specific to hotfire.",
    ),
    ("tls.server.authClient", "Whether client certificates must be signed by a trusted CA."),
    (
        "tls.server.trustCertPath",
        "Path of the CA certificates that are trusted to sign client certificates.",
    ),
    ("tls.client.certPath", "Path of the client certificate presented to other servers."),
    ("tls.client.keyPath", "Path of the client certificate's private key."),
    ("tls.client.keyPassword", "Password of the client's private key, if the key is encrypted."),
    (
        "tls.client.authServer",
        "Whether other servers' certificates must be signed by a trusted CA.",
    ),
    (
        "tls.client.trustCertPath",
        "Path of the CA certificates that are trusted to sign server certificates.",
    ),
    (
        "tls.client.verifyHostname",
        "Whether a server's certificate must name the host or IP address that is connected to. \
         Requires tls.client.authServer. Specific to hotfire.",
    ),
    (
        "tls.ciphers",
        "Allowed cipher suites. hotfire always uses a fixed set of secure TLS 1.2 and 1.3 suites.",
    ),
    ("tls.protocols", "Allowed TLS versions. hotfire always uses TLS 1.2 and 1.3."),
];
