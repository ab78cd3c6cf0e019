//! RocketMQ 5 keys that are safe to ignore with any value, grouped by reason.

use crate::key::Role;

/// Keys that have no effect for the same reason.
pub struct Group {
    roles: &'static [Role],
    /// The reason, worded to follow "KEY has no effect: ".
    pub reason: &'static str,
    /// The key names, separated by spaces.
    names: &'static str,
}

impl Group {
    /// Returns the names of the group's keys.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.names.split(' ')
    }
}

/// Returns the groups of the given server role.
pub fn groups(role: Role) -> impl Iterator<Item = &'static Group> {
    GROUPS.iter().filter(move |group| group.roles.contains(&role))
}

/// Returns the reason why the key has no effect, or `None` if no group contains the key.
pub fn reason(role: Role, name: &str) -> Option<&'static str> {
    groups(role).find(|group| group.names().any(|known| known == name)).map(|group| group.reason)
}

const BROKER: &[Role] = &[Role::Broker];
const NAMESRV: &[Role] = &[Role::Namesrv];
const BOTH: &[Role] = &[Role::Broker, Role::Namesrv];

const GROUPS: &[Group] = &[
    Group {
        roles: BROKER,
        reason: "requests run as tasks, so there are no thread pools to tune",
        names: "\
            ackMessageThreadPoolNums ackThreadPoolQueueCapacity adminBrokerThreadPoolQueueCapacity \
            batchDispatchRequestThreadPoolNums compactionThreadNum dispatchCqThreads \
            litePullMessageThreadPoolNums litePullThreadPoolQueueCapacity \
            loadBalanceProcessorThreadPoolNums loadBalanceThreadPoolQueueCapacity \
            recoverThreadPoolNums timerGetMessageThreadNum timerPutMessageThreadNum \
            waitTimeMillsInAckQueue waitTimeMillsInAdminBrokerQueue waitTimeMillsInLitePullQueue",
    },
    Group {
        roles: BROKER,
        reason: "hotfire has its own Prometheus metrics",
        names: "\
            accountStatsEnable accountStatsPrintZeroValues commercialSizePerMsg \
            enableConnectionMetrics enableLagAndDlqMetrics enableLmqStats \
            enableMessageStoreMetrics enablePopMetrics enableRemotingMetrics enableRequestMetrics \
            enableStatsMetrics enableTransactionMetrics estimateAccumulation \
            maxStatsIdleTimeInMinutes metricGrpcExporterIntervalInMills \
            metricGrpcExporterTimeOutInMills metricLoggingExporterIntervalInMills \
            metricsGrpcExporterHeader metricsGrpcExporterTarget metricsInDelta metricsLabel \
            metricsOtelCardinalityLimit printChannelGroups printChannelGroupsMinNum \
            sampleCountThreshold timerCheckMetricsWhen timerEnableCheckMetrics \
            timerMetricSmallThreshold transactionMetricFlushInterval",
    },
    Group {
        roles: BROKER,
        reason: "hotfire does not use RocksDB",
        names: "\
            bottomMostCompressionTypeForConsumeQueueStore cleanRocksDBDirtyCQIntervalMin \
            combineAssignOffsetCQType combineCQEnableCheckSelf combineCQLoadingCQTypes \
            combineCQMaxExtraSearchCommitLogFiles combineCQPreferCQType enableRocksDBLog \
            memTableFlushIntervalMs popConsumerKVServiceEnable popConsumerKVServiceInit \
            popConsumerKVServiceLog realTimePersistRocksDBConfig rocksdbCompressionType \
            rocksdbCQDoubleWriteEnable rocksdbFlushWalFrequency rocksdbWalFileRollingThreshold \
            statRocksDBCQIntervalSec batchWriteKvCqSize memTableFlushInterval \
            transferMetadataJsonToRocksdb transferOffsetJsonToRocksdb",
    },
    Group {
        roles: BROKER,
        reason: "it tunes RocketMQ's POP implementation",
        names: "\
            appendAckAsync appendCkAsync defaultPopShareQueueNum \
            enableNotifyAfterPopOrderLockRelease enableNotifyBeforePopCalculateLag \
            enablePopBatchAck enablePopBufferMerge enablePopLog enablePopMessageThreshold \
            enableRetryTopicV2 enableSkipLongAwaitingAck initPopOffsetByCheckMsgInMem \
            maxPopPollingSize popCkMaxBufferSize popCkOffsetMaxQueueSize popCkStayBufferTime \
            popCkStayBufferTimeOut popConsumerFSServiceInit popFromRetryProbability \
            popInflightMessageThreshold popLongPollingForceNotifyInterval \
            popPollingMapExpireTimeSeconds popPollingMapSize popPollingSize \
            popResponseReturnActualRetryTopic popReviveMaxAttemptTimes \
            popReviveMaxReturnSizePerRead retrieveMessageFromPopRetryTopicV1 reviveAckWaitMs \
            reviveInterval reviveMaxSlow reviveQueueNum reviveScanTime \
            skipWhenCKRePutReachMaxTimes",
    },
    Group {
        roles: BROKER,
        reason: "hotfire schedules delayed messages without a timer wheel",
        names: "\
            disappearTimeAfterStart mappedFileSizeTimerLog timerColdDataCheckIntervalMs \
            timerCongestNumEachSlot timerEnableDisruptor timerEnableRetryUntilSuccess \
            timerFlushIntervalMs timerInterceptDelayLevel timerPrecisionMs \
            timerProgressLogIntervalMs timerRollWindowSlot timerSkipUnknownError timerWarmEnable",
    },
    Group {
        roles: BROKER,
        reason: "limit disk reads with coldReadsMax and coldReadBytesPerSecondMax instead",
        names: "\
            accessMessageInMemoryHotRatio cgColdReadThreshold coldCtrStrategyEnable \
            coldDataFlowControlEnable coldDataScanEnable dataReadAheadEnable \
            globalColdReadThreshold sampleSteps usePIDColdCtrStrategy",
    },
    Group {
        roles: BROKER,
        reason: "hotfire has no compacted topics",
        names: "\
            compactionCqMappedFileSize compactionMappedFileSize compactionScheduleInternal \
            enableCompaction maxOffsetMapSize",
    },
    Group {
        roles: BROKER,
        reason: "hotfire never weakens the configured replication guarantee",
        names: "enableAutoInSyncReplicas readUnCommitted",
    },
    Group {
        roles: BROKER,
        reason: "it applies to RocketMQ's controller, acting master or container mode",
        names: "\
            brokerElectionPriority checkSyncStateSetPeriod compatibleWithOldNameSrv \
            consumerOffsetUpdateVersionStep controllerHeartBeatTimeoutMills \
            delayOffsetUpdateVersionStep fetchControllerAddrByDnsLookup forwardTimeout \
            inBrokerContainer isBrokerContainer isInBrokerContainer maxChecksumRange \
            maxSlaveResendLength sendHeartbeatTimeoutMillis skipPreOnline storePathBrokerIdentity \
            syncBrokerMemberGroupPeriod syncBrokerMetadataPeriod syncControllerMetadataPeriod \
            syncFromLastFile",
    },
    Group {
        roles: BROKER,
        reason: "it tunes RocketMQ's store implementation",
        names: "\
            autoMessageVersionOnTopicLen cleanSwapedMapInterval commitLogForceSwapMapInterval \
            commitLogSwapMapInterval commitLogSwapMapReserveFileNum \
            correctLogicMinOffsetForceInterval correctLogicMinOffsetSleepInterval \
            dispatchCqCacheNum dispatchFromSenderThread enableAcceleratedRecovery enableAsyncReput \
            enableBatchPush enableBuildConsumeQueueConcurrently enableCleanExpiredOffset \
            enableLogConsumeQueueRepeatedlyBuildWhenRecover logicalDiskSpaceCleanForciblyThreshold \
            logicQueueForceSwapMapInterval logicQueueSwapMapInterval \
            logicQueueSwapMapReserveFileNum mappedFileSwapEnable mapperFileSizeBatchConsumeQueue \
            maxAsyncPutMessageRequests maxBatchDeleteFilesNum maxFilterMessageSize maxTopicLength \
            putConsumeQueueDataByFileChannel recheckReputOffsetFromCq replicasPerDiskPartition \
            searchBcqByCacheEnable spinLockCollisionRetreatOptimalDegree topicQueueLockNum \
            travelCqFileNumWhenGetMessage useABSLock wakeCommitWhenPutMessage \
            wakeFlushWhenPutMessage writeWithoutMmap",
    },
    Group {
        roles: BROKER,
        reason: "it tunes RocketMQ's request processing",
        names: "\
            allowRecallWhenBrokerNotWriteable asyncSendEnable broadcastOffsetExpireMaxSecond \
            broadcastOffsetExpireSecond brokerConfigPath channelExpiredTimeout \
            cleanOfflineBrokerInterval clearRetryTopicWhenDeleteTopic enableBroadcastOffsetStore \
            enableCreateSysGroup enableFastChannelEventProcess enableMixedMessageType \
            enableNetWorkFlowControl enableRegisterProducer enableSingleTopicRegister \
            enableSplitMetadata enableSplitRegistration fetchNameSrvAddrByDnsLookup \
            fetchNamesrvAddrInterval litePullMessageEnable loadBalancePollNameServerInterval \
            realTimeNotifyConsumerChange recoverConcurrently serverLoadBalancerEnable \
            splitMetadataSize splitRegistrationSize subscriptionExpiredTimeout \
            transactionOpBatchInterval transactionOpMsgMaxSize updateNameServerAddrPeriod \
            useServerSideResetOffset useStaticSubscription validateSystemTopicWhenUpdateTopic",
    },
    Group {
        roles: BROKER,
        reason: "hotfire has one built-in account store and policy engine, without a cache",
        names: "\
            aclCacheExpiredSecond aclCacheMaxNum aclCacheRefreshSecond authConfigPath \
            authenticationMetadataProvider authenticationProvider authenticationStrategy \
            authorizationMetadataProvider authorizationProvider \
            authorizationStrategy clusterName configName \
            statefulAuthenticationCacheExpiredSecond statefulAuthenticationCacheMaxNum \
            statefulAuthorizationCacheExpiredSecond statefulAuthorizationCacheMaxNum \
            userCacheExpiredSecond userCacheMaxNum userCacheRefreshSecond",
    },
    Group {
        roles: BROKER,
        reason: "it applies only with the tiered storage plugin",
        names: "\
            commitLogRollingInterval commitLogRollingMinimumSize \
            objectStoreAccessKey objectStoreBucket objectStoreEndpoint objectStoreSecretKey \
            readAheadCacheEnable readAheadCacheExpireDuration readAheadCacheSizeThresholdRate \
            readAheadMessageCountThreshold readAheadMessageSizeThreshold recordGetMessageResult \
            tieredBackendServiceProvider tieredMetadataServiceProvider tieredStorageLevel \
            tieredStoreCommitLogMaxSize tieredStoreConsumeQueueMaxSize tieredStoreCrcCheckEnable \
            tieredStoreDeleteFileEnable tieredStoreDeleteFileInterval tieredStoreFilePath \
            tieredStoreFileReservedTime tieredStoreGroupCommit tieredStoreGroupCommitCount \
            tieredStoreGroupCommitSize tieredStoreGroupCommitTimeout \
            tieredStoreIndexFileMaxHashSlotNum tieredStoreIndexFileMaxIndexNum \
            tieredStoreMaxGroupCommitCount tieredStoreMaxPendingLimit",
    },
    Group {
        roles: BOTH,
        reason: "it tunes RocketMQ's network library",
        names: "\
            disableCallbackExecutor disableNettyWorkerGroup enableReconnectForGoAway \
            enableShutdownGracefully isScanAvailableNameSrv maxReconnectIntervalTimeSeconds \
            scanAvailableNameSrv serverNettyWorkerGroupEnable shutdownWaitTimeSeconds \
            enableTransparentRetry",
    },
    Group {
        roles: NAMESRV,
        reason: "it tunes RocketMQ's name server implementation",
        names: "\
            clientRequestThreadPoolNums clientRequestThreadPoolQueueCapacity defaultThreadPoolNums \
            defaultThreadPoolQueueCapacity deleteTopicWithBrokerRegistration needWaitForService \
            notifyMinBrokerIdChanged scanNotActiveBrokerInterval unRegisterBrokerQueueCapacity \
            waitSecondsForService",
    },
    Group {
        roles: NAMESRV,
        reason: "it applies only with enableControllerInNamesrv",
        names: "\
            controllerDLegerGroup controllerDLegerPeers controllerDLegerSelfId \
            controllerRequestThreadPoolQueueCapacity controllerStorePath controllerThreadPoolNums \
            controllerType electMasterMaxRetryCount enableElectUncleanMaster isProcessReadEvent \
            jraftConfig jRaftControllerRPCAddr jRaftElectionTimeoutMs jRaftGroupId jRaftInitConf \
            jRaftScanWaitTimeoutMs jRaftServerId jRaftSnapshotIntervalSecs mappedFileSize \
            metricGrpcExporterIntervalInMills metricGrpcExporterTimeOutInMills \
            metricLoggingExporterIntervalInMills metricsGrpcExporterHeader \
            metricsGrpcExporterTarget metricsInDelta metricsLabel notifyBrokerRoleChanged \
            processReadEvent scanInactiveMasterInterval",
    },
];
