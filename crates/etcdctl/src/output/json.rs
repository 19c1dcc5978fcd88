//! The `json` format: one line per response, as Go marshals the response structs.

use golang::json::Json;
use proto::authpb::Permission;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::*;
use proto::mvccpb::{Event, KeyValue};

use super::Answer;
use super::answer::Health;

pub fn render(answer: &Answer<'_>, hex: bool) -> Json {
    match answer {
        Answer::Get(r) => range(r),
        Answer::Put(r) => put(r),
        Answer::Delete(r) => delete(r),
        Answer::Txn(r) => txn(r),
        Answer::Watch(r) => watch(r),
        Answer::LeaseGrant(r) => with_header(
            r.header.as_ref(),
            [("ID", Json::Int(r.id)), ("TTL", Json::Int(r.ttl)), ("Error", Json::text(&r.error))],
        ),
        Answer::LeaseRevoke { response, .. } => only_header(response.header.as_ref()),
        Answer::LeaseKeepAlive(r) => {
            with_header(r.header.as_ref(), [("ID", Json::Int(r.id)), ("TTL", Json::Int(r.ttl))])
        }
        Answer::LeaseTimeToLive { response: r, .. } => with_header(
            r.header.as_ref(),
            [
                ("id", Json::Int(r.id)),
                ("ttl", Json::Int(r.ttl)),
                ("granted-ttl", Json::Int(r.granted_ttl)),
                ("keys", null_if_empty(Json::list(&r.keys, |key| Json::Bytes(key.clone())))),
            ],
        ),
        Answer::LeaseList(r) => {
            let lease = |lease: &LeaseStatus| Json::Object(vec![("id", Json::Int(lease.id))]);
            with_header(r.header.as_ref(), [("leases", Json::list(&r.leases, lease))])
        }
        Answer::MemberList(r) => members(r.header.as_ref(), None, &r.members, hex),
        Answer::MemberAdd(r) => members(r.header.as_ref(), Some(r.member.as_ref()), &r.members, hex),
        Answer::MemberRemove { response: r, .. } => members(r.header.as_ref(), None, &r.members, hex),
        Answer::MemberUpdate { response: r, .. } => members(r.header.as_ref(), None, &r.members, hex),
        Answer::MemberPromote { response: r, .. } => members(r.header.as_ref(), None, &r.members, hex),
        Answer::Alarm(r) => {
            let alarms = Json::list(&r.alarms, alarm);
            Json::message([("header", optional_header(r.header.as_ref())), ("alarms", alarms)])
        }
        Answer::EndpointHealth(all) => null_if_empty(Json::list(all, health)),
        Answer::EndpointStatus(all) => null_if_empty(Json::list(all, |(endpoint, response)| {
            let mut fields = vec![("Endpoint", Json::text(endpoint)), ("Status", status(response))];
            if !response.conditions.is_empty() {
                fields.push(("Conditions", Json::list(&response.conditions, condition)));
            }
            fields.extend(super::last_scrub(response).map(|time| ("LastScrub", Json::Text(time))));
            fields
                .extend(response.archive.as_ref().map(|archive| ("Archive", super::archive::json(archive))));
            Json::Object(fields)
        })),
        Answer::EndpointHashKv(all) => null_if_empty(Json::list(all, |(endpoint, response)| {
            Json::Object(vec![("Endpoint", Json::text(endpoint)), ("HashKV", hash_kv(response))])
        })),
        Answer::MoveLeader { response, .. } => only_header(response.header.as_ref()),
        Answer::Downgrade { response: r, .. } => Json::message([
            ("header", optional_header(r.header.as_ref())),
            ("version", Json::text(&r.version)),
        ]),
        Answer::AuthStatus(r) => Json::message([
            ("header", optional_header(r.header.as_ref())),
            ("enabled", Json::Bool(r.enabled)),
            ("authRevision", Json::Uint(r.auth_revision)),
        ]),
        Answer::UserGet { response: r, .. } => names(r.header.as_ref(), "roles", &r.roles),
        Answer::UserList(r) => names(r.header.as_ref(), "users", &r.users),
        Answer::RoleGet { response: r, .. } => {
            let permissions = Json::list(&r.perm, permission);
            Json::message([("header", optional_header(r.header.as_ref())), ("perm", permissions)])
        }
        Answer::RoleList(r) => names(r.header.as_ref(), "roles", &r.roles),
        Answer::Done { header, .. } => only_header(header.as_ref()),
    }
}

/// Replaces an empty array with null, as Go encodes a nil slice.
fn null_if_empty(list: Json) -> Json {
    match list {
        Json::Array(items) if items.is_empty() => Json::Null,
        list => list,
    }
}

fn header(header: &ResponseHeader) -> Json {
    Json::message([
        ("cluster_id", Json::Uint(header.cluster_id)),
        ("member_id", Json::Uint(header.member_id)),
        ("revision", Json::Int(header.revision)),
        ("raft_term", Json::Uint(header.raft_term)),
    ])
}

fn optional_header(value: Option<&ResponseHeader>) -> Json {
    Json::pointer(value, header)
}

fn only_header(value: Option<&ResponseHeader>) -> Json {
    Json::message([("header", optional_header(value))])
}

/// Returns one flat object with the header's fields and then `others`, because the Go struct embeds the
/// header.
fn with_header<const N: usize>(value: Option<&ResponseHeader>, others: [(&'static str, Json); N]) -> Json {
    let mut fields = match value.map(header) {
        Some(Json::Object(fields)) => fields,
        _ => Vec::new(),
    };
    fields.extend(others);
    Json::Object(fields)
}

fn kv(kv: &KeyValue) -> Json {
    Json::message([
        ("key", Json::Bytes(kv.key.clone())),
        ("create_revision", Json::Int(kv.create_revision)),
        ("mod_revision", Json::Int(kv.mod_revision)),
        ("version", Json::Int(kv.version)),
        ("value", Json::Bytes(kv.value.clone())),
        ("lease", Json::Int(kv.lease)),
    ])
}

fn range(r: &RangeResponse) -> Json {
    Json::message([
        ("header", optional_header(r.header.as_ref())),
        ("kvs", Json::list(&r.kvs, kv)),
        ("more", Json::Bool(r.more)),
        ("count", Json::Int(r.count)),
    ])
}

fn put(r: &PutResponse) -> Json {
    Json::message([
        ("header", optional_header(r.header.as_ref())),
        ("prev_kv", Json::pointer(r.prev_kv.as_ref(), kv)),
    ])
}

fn delete(r: &DeleteRangeResponse) -> Json {
    Json::message([
        ("header", optional_header(r.header.as_ref())),
        ("deleted", Json::Int(r.deleted)),
        ("prev_kvs", Json::list(&r.prev_kvs, kv)),
    ])
}

fn txn(r: &TxnResponse) -> Json {
    Json::message([
        ("header", optional_header(r.header.as_ref())),
        ("succeeded", Json::Bool(r.succeeded)),
        ("responses", Json::list(&r.responses, |op| Json::Object(vec![("Response", response_op(op))]))),
    ])
}

fn response_op(op: &ResponseOp) -> Json {
    Json::Object(match &op.response {
        Some(Response::ResponseRange(r)) => vec![("response_range", range(r))],
        Some(Response::ResponsePut(r)) => vec![("response_put", put(r))],
        Some(Response::ResponseDeleteRange(r)) => vec![("response_delete_range", delete(r))],
        Some(Response::ResponseTxn(r)) => vec![("response_txn", txn(r))],
        None => vec![],
    })
}

fn watch(r: &WatchResponse) -> Json {
    let event = |event: &Event| {
        Json::message([
            ("type", Json::Int(event.r#type.into())),
            ("kv", Json::pointer(event.kv.as_ref(), kv)),
            ("prev_kv", Json::pointer(event.prev_kv.as_ref(), kv)),
        ])
    };
    Json::Object(vec![
        ("Header", optional_header(r.header.as_ref())),
        ("Events", null_if_empty(Json::list(&r.events, event))),
        ("CompactRevision", Json::Int(r.compact_revision)),
        ("Canceled", Json::Bool(r.canceled)),
        ("Created", Json::Bool(r.created)),
        ("CancelReason", Json::text(&r.cancel_reason)),
    ])
}

/// Encodes a membership response. `added` is `Some` only for `member add`, and holds its `member` field.
fn members(
    head: Option<&ResponseHeader>,
    added: Option<Option<&Member>>,
    members: &[Member],
    hex: bool,
) -> Json {
    let (head, to_json): (Json, fn(&Member) -> Json) =
        if hex { (Json::pointer(head, hex_header), hex_member) } else { (optional_header(head), member) };
    let mut fields = vec![("header", head)];
    fields.extend(added.map(|member| ("member", Json::pointer(member, to_json))));
    fields.push(("members", Json::list(members, to_json)));
    if hex { Json::Object(fields) } else { Json::message(fields) }
}

fn member(member: &Member) -> Json {
    Json::message([
        ("ID", Json::Uint(member.id)),
        ("name", Json::text(&member.name)),
        ("peerURLs", Json::texts(&member.peer_ur_ls)),
        ("clientURLs", Json::texts(&member.client_ur_ls)),
        ("isLearner", Json::Bool(member.is_learner)),
    ])
}

fn hex_member(value: &Member) -> Json {
    let mut fields = vec![("ID", Json::Text(format!("{:x}", value.id)))];
    if let Json::Object(others) = member(&Member { id: 0, ..value.clone() }) {
        fields.extend(others);
    }
    Json::Object(fields)
}

fn hex_header(header: &ResponseHeader) -> Json {
    let ids = [("cluster_id", header.cluster_id), ("member_id", header.member_id)];
    let mut fields: Vec<_> = ids.map(|(name, id)| (name, Json::Text(format!("{id:x}")))).into();
    let others = Json::message([
        ("revision", Json::Int(header.revision)),
        ("raft_term", Json::Uint(header.raft_term)),
    ]);
    if let Json::Object(others) = others {
        fields.extend(others);
    }
    Json::Object(fields)
}

fn alarm(alarm: &AlarmMember) -> Json {
    Json::message([("memberID", Json::Uint(alarm.member_id)), ("alarm", Json::Int(alarm.alarm.into()))])
}

fn health(health: &Health) -> Json {
    let mut fields = vec![
        ("endpoint", Json::text(&health.endpoint)),
        ("health", Json::Bool(health.healthy)),
        ("took", Json::Text(health.took())),
    ];
    if !health.error.is_empty() {
        fields.push(("error", Json::text(&health.error)));
    }
    Json::Object(fields)
}

fn condition(condition: &Condition) -> Json {
    let detail = |detail: &ConditionDetail| {
        Json::Object(vec![("name", Json::text(&detail.name)), ("value", Json::text(&detail.value))])
    };
    Json::Object(vec![
        ("type", Json::text(&condition.r#type)),
        ("message", Json::text(&condition.message)),
        ("since", Json::text(&condition.since)),
        ("details", Json::list(&condition.details, detail)),
        ("help", Json::text(&condition.help)),
    ])
}

fn status(r: &StatusResponse) -> Json {
    let downgrade = |info: &DowngradeInfo| {
        Json::message([
            ("enabled", Json::Bool(info.enabled)),
            ("targetVersion", Json::text(&info.target_version)),
        ])
    };
    Json::message([
        ("header", optional_header(r.header.as_ref())),
        ("version", Json::text(&r.version)),
        ("dbSize", Json::Int(r.db_size)),
        ("leader", Json::Uint(r.leader)),
        ("raftIndex", Json::Uint(r.raft_index)),
        ("raftTerm", Json::Uint(r.raft_term)),
        ("raftAppliedIndex", Json::Uint(r.raft_applied_index)),
        ("errors", Json::texts(&r.errors)),
        ("dbSizeInUse", Json::Int(r.db_size_in_use)),
        ("isLearner", Json::Bool(r.is_learner)),
        ("storageVersion", Json::text(&r.storage_version)),
        ("dbSizeQuota", Json::Int(r.db_size_quota)),
        ("downgradeInfo", Json::pointer(r.downgrade_info.as_ref(), downgrade)),
    ])
}

fn hash_kv(r: &HashKvResponse) -> Json {
    Json::message([
        ("header", optional_header(r.header.as_ref())),
        ("hash", Json::Uint(r.hash.into())),
        ("compact_revision", Json::Int(r.compact_revision)),
        ("hash_revision", Json::Int(r.hash_revision)),
    ])
}

/// Encodes a list of user or role names under the key `of`.
fn names(head: Option<&ResponseHeader>, of: &'static str, names: &[String]) -> Json {
    Json::message([("header", optional_header(head)), (of, Json::texts(names))])
}

fn permission(permission: &Permission) -> Json {
    Json::message([
        ("permType", Json::Int(permission.perm_type.into())),
        ("key", Json::Bytes(permission.key.clone())),
        ("range_end", Json::Bytes(permission.range_end.clone())),
    ])
}
