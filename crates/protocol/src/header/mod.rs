//! The typed custom headers of requests and responses (protocol.md §2.3 to §2.8). A field that
//! clients may omit is either an `Option` or has a default value.

mod accounts;
mod admin;
mod client;
mod delayed;
mod namesrv;
mod offset;
mod pop;
mod pop_progress;
mod pull;
mod query;
mod reset;
mod send;
mod send_back;
mod topic;
mod transaction;

pub use accounts::{
    AclRequestHeader, CreateAccessConfigRequestHeader, DeleteAccessConfigRequestHeader,
    GetBrokerAclConfigResponseHeader, UpdateGlobalWhiteAddrsConfigRequestHeader, UserRequestHeader,
};
pub use admin::{
    ChangeMembersRequestHeader, CloneGroupOffsetRequestHeader, ConsumeMessageDirectlyRequestHeader,
    DeleteSubscriptionGroupRequestHeader, GetConsumeStatsInBrokerRequestHeader,
    GetConsumeStatsRequestHeader, GetConsumerConnectionListRequestHeader,
    GetConsumerRunningInfoRequestHeader, GetConsumerStatusRequestHeader,
    GetProducerConnectionListRequestHeader, GetSubscriptionGroupConfigRequestHeader,
    QueryConsumeQueueRequestHeader, QueryConsumeTimeSpanRequestHeader,
    QueryCorrectionOffsetRequestHeader, QuerySubscriptionByConsumerRequestHeader,
    QueryTopicsByConsumerRequestHeader, ViewBrokerStatsDataRequestHeader,
};
pub use client::{
    GetConsumerListByGroupRequestHeader, NotifyConsumerIdsChangedRequestHeader,
    UnregisterClientRequestHeader,
};
pub use delayed::{
    ListDelayedRequestHeader, RecallMessageRequestHeader, RecallMessageResponseHeader,
};
pub use namesrv::{
    AddWritePermResponseHeader, DeleteKvConfigRequestHeader, DeleteTopicInNamesrvRequestHeader,
    GetKvConfigRequestHeader, GetKvConfigResponseHeader, GetKvListByNamespaceRequestHeader,
    GetRouteInfoRequestHeader, GetTopicsByClusterRequestHeader, PutKvConfigRequestHeader,
    QueryDataVersionRequestHeader, QueryDataVersionResponseHeader, RegisterBrokerRequestHeader,
    RegisterBrokerResponseHeader, UnregisterBrokerRequestHeader, WipeWritePermRequestHeader,
    WipeWritePermResponseHeader,
};
pub use offset::{
    GetEarliestMsgStoreTimeRequestHeader, GetEarliestMsgStoreTimeResponseHeader,
    GetMaxOffsetRequestHeader, GetMaxOffsetResponseHeader, GetMinOffsetRequestHeader,
    GetMinOffsetResponseHeader, QueryConsumerOffsetRequestHeader,
    QueryConsumerOffsetResponseHeader, SearchOffsetRequestHeader, SearchOffsetResponseHeader,
    UpdateConsumerOffsetRequestHeader,
};
pub use pop::{
    AckMessageRequestHeader, ChangeInvisibleTimeRequestHeader, ChangeInvisibleTimeResponseHeader,
    NotificationRequestHeader, NotificationResponseHeader, PollingInfoRequestHeader,
    PollingInfoResponseHeader, PopMessageRequestHeader, PopMessageResponseHeader,
};
pub use pop_progress::{GetPopHistoryRequestHeader, GetPopLagRequestHeader};
pub use pull::{PullMessageRequestHeader, PullMessageResponseHeader};
pub use query::{QueryMessageRequestHeader, QueryMessageResponseHeader, ViewMessageRequestHeader};
pub use reset::{COMMIT_DISCARDED_REMARK, ResetOffsetRequestHeader};
pub use send::{SendMessageRequestHeader, SendMessageResponseHeader};
pub use send_back::ConsumerSendMsgBackRequestHeader;
pub use topic::{
    CreateTopicRequestHeader, DeleteTopicRequestHeader, PurgeTopicRequestHeader, TopicRequestHeader,
};
pub use transaction::{
    CheckTransactionStateRequestHeader, EndTransactionRequestHeader, ListTransactionsRequestHeader,
    ResumeCheckHalfMessageRequestHeader,
};
