//! Headers for ACL management: request codes 50 to 54 and 3001 to 3010.

use crate::command_header::command_header;

command_header! {
    /// Creates or updates an ACL account. Omitted fields keep their current values.
    CreateAccessConfigRequestHeader {
        /// The account name.
        access_key: String = "accessKey",
        /// The secret with which the account's clients sign requests.
        secret_key: Option<String> = "secretKey",
        /// The client addresses from which the account's requests need no signature.
        white_remote_address: Option<String> = "whiteRemoteAddress",
        /// Whether the account may perform admin operations.
        admin: Option<bool> = "admin",
        /// The permission for topics that are not listed in `topic_perms`.
        default_topic_perm: Option<String> = "defaultTopicPerm",
        /// The permission for groups that are not listed in `group_perms`.
        default_group_perm: Option<String> = "defaultGroupPerm",
        /// Comma-separated per-topic permissions, each in the form `name=PUB|SUB`.
        topic_perms: Option<String> = "topicPerms",
        /// Per-group permissions, in the same form as `topic_perms`.
        group_perms: Option<String> = "groupPerms",
    }
}

command_header! {
    /// Deletes an ACL account.
    DeleteAccessConfigRequestHeader {
        /// The account name.
        access_key: String = "accessKey",
    }
}

command_header! {
    /// Sets the client addresses that are allowed without an account.
    UpdateGlobalWhiteAddrsConfigRequestHeader {
        /// The comma-separated addresses.
        global_white_addrs: String = "globalWhiteAddrs",
    }
}

command_header! {
    /// Reports the version of a broker's ACL configuration.
    GetBrokerAclConfigResponseHeader {
        /// The configuration's `DataVersion`, as JSON.
        version: String = "version",
        /// The version of each ACL file, as JSON.
        all_acl_file_version: String = "allAclFileVersion",
        /// The broker name.
        broker_name: String = "brokerName",
        /// The broker's address.
        broker_addr: String = "brokerAddr",
        /// The broker's cluster name.
        cluster_name: String = "clusterName",
    }
}

command_header! {
    /// Selects one or more RocketMQ 5 users.
    UserRequestHeader {
        /// The name of a single user.
        username: Option<String> = "username",
        /// A substring that the listed user names must contain.
        filter: Option<String> = "filter",
    }
}

command_header! {
    /// Selects RocketMQ 5 access rules.
    AclRequestHeader {
        /// The user whose rules are selected, as `User:NAME`.
        subject: Option<String> = "subject",
        /// The policy type: `Custom` or `Default`.
        policy_type: Option<String> = "policyType",
        /// The resource whose rule is selected.
        resource: Option<String> = "resource",
        /// A substring that the listed subjects must contain.
        subject_filter: Option<String> = "subjectFilter",
        /// A substring that the listed resources must contain.
        resource_filter: Option<String> = "resourceFilter",
    }
}
