//! Tests of permissions, with authentication by password, token and certificate.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Config, Error, Tls};
use proto::authpb::{Permission, UserAddOptions, permission::Type};
use proto::etcdserverpb::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use server::{Jwt, TokenKind};
use transport::ListenUrl;
use transport::tls::TlsOptions;

use crate::running::{Running, start, start_member, start_with};
use crate::{put, range};

const DENIED: &str = "etcdserver: permission denied";

pub fn client(running: &Running, user: &str, password: &str) -> Client {
    let mut config = Config::to([&running.address]);
    config.user = (!user.is_empty()).then(|| (user.to_owned(), password.to_owned()));
    Client::new(config).unwrap()
}

fn refused<T: std::fmt::Debug>(answer: Result<T, Error>, text: &str) {
    assert_eq!(answer.unwrap_err().message(), text);
}

/// Creates three users and enables authentication. `ann` and `cert` may read `a/` and write `a/own`.
pub async fn enable_auth(client: &Client) {
    for (name, no_password) in [("root", false), ("ann", false), ("cert", true)] {
        let request = AuthUserAddRequest {
            name: name.to_owned(),
            password: if no_password { String::new() } else { format!("{name}'s") },
            options: Some(UserAddOptions { no_password }),
            ..Default::default()
        };
        client.user_add(request).await.unwrap();
    }
    client.role_add(AuthRoleAddRequest { name: "reader".into() }).await.unwrap();
    for (kind, key, end) in [(Type::Read, "a/", "a0"), (Type::Write, "a/own", "")] {
        let perm = Some(Permission { perm_type: kind.into(), key: key.into(), range_end: end.into() });
        let request = AuthRoleGrantPermissionRequest { name: "reader".into(), perm };
        client.role_grant_permission(request).await.unwrap();
    }
    for (user, role) in [("root", "root"), ("ann", "reader"), ("cert", "reader")] {
        let request = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        client.user_grant_role(request).await.unwrap();
    }
    client.auth_enable(AuthEnableRequest {}).await.unwrap();
}

async fn has_the_rights_of_a_reader(client: &Client) {
    client.put(put("a/own", "x")).await.unwrap();
    assert_eq!(client.range(range("a/", "a0")).await.unwrap().kvs.len(), 1);
    assert_eq!(client.range_stream(range("a/own", "")).await.unwrap().kvs.len(), 1);
    refused(client.put(put("a/other", "x")).await, DENIED);
    refused(client.put(PutRequest { prev_kv: true, ..put("b", "x") }).await, DENIED);
    refused(client.range(range("a/", "b")).await, DENIED);
    refused(client.range(RangeRequest { serializable: true, ..range("\0", "\0") }).await, DENIED);
    refused(client.range_stream(range("b", "")).await, DENIED);
    refused(client.delete_range(DeleteRangeRequest { key: "b".into(), ..Default::default() }).await, DENIED);
    refused(client.compact(CompactionRequest { revision: 1, physical: false }).await, DENIED);
    refused(client.member_remove(MemberRemoveRequest { id: 1 }).await, DENIED);
    refused(client.user_list(AuthUserListRequest {}).await, DENIED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_password_gives_the_rights_of_its_user() {
    let running = start().await;
    let anonymous = client(&running, "", "");
    enable_auth(&anonymous).await;
    refused(anonymous.range(range("a/own", "")).await, "etcdserver: user name is empty");
    refused(anonymous.put(put("a/own", "x")).await, "etcdserver: user name is empty");
    let wrong = client(&running, "ann", "root's");
    refused(
        wrong.range(range("a/own", "")).await,
        "etcdserver: authentication failed, invalid user ID or password",
    );
    let ann = client(&running, "ann", "ann's");
    has_the_rights_of_a_reader(&ann).await;
    // Ann cannot use a lease that holds a key outside her permissions.
    let root = client(&running, "root", "root's");
    let lease = root.lease_grant(LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id;
    root.put(PutRequest { lease, ..put("b", "x") }).await.unwrap();
    refused(ann.lease_revoke(LeaseRevokeRequest { id: lease }).await, DENIED);
    refused(ann.put(PutRequest { lease, ..put("a/own", "x") }).await, DENIED);
    refused(ann.lease_time_to_live(LeaseTimeToLiveRequest { id: lease, keys: true }).await, DENIED);
    assert!(ann.lease_time_to_live(LeaseTimeToLiveRequest { id: lease, keys: false }).await.is_ok());
    // After a password change, the old password is rejected.
    let password = "new".to_owned();
    let request = AuthUserChangePasswordRequest { name: "ann".into(), password, ..Default::default() };
    root.user_change_password(request).await.unwrap();
    refused(
        ann.put(put("a/own", "x")).await,
        "etcdserver: authentication failed, invalid user ID or password",
    );
    running.end().await;
}

/// The member revokes an expired lease itself, which must not depend on any user's permissions.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn leases_end_while_authentication_is_on() {
    let running = start().await;
    enable_auth(&client(&running, "", "")).await;
    let root = client(&running, "root", "root's");
    let lease = root.lease_grant(LeaseGrantRequest { ttl: 1, id: 0 }).await.unwrap().id;
    root.put(PutRequest { lease, ..put("leased", "x") }).await.unwrap();
    let gone = async {
        while !root.range(range("leased", "")).await.unwrap().kvs.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), gone).await.unwrap();
    running.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_jwt_identifies_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "a long and random text").unwrap();
    let option = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let options = [option("sign-method", "HS256"), option("priv-key", secret.to_str().unwrap())];
    let jwt = Arc::new(Jwt::from_options(&options).unwrap());
    let running = start_member(|config| config.auth_token = TokenKind::Jwt(jwt), |_| {}).await;
    enable_auth(&client(&running, "", "")).await;
    has_the_rights_of_a_reader(&client(&running, "ann", "ann's")).await;
    running.end().await;
}

/// Writes a key and a certificate for `name`, signed by `issuer`.
fn certify(dir: &Path, name: &str, issuer: &Issuer<'_, KeyPair>) -> Tls {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, issuer).unwrap();
    let (cert_file, key_file) = (dir.join(format!("{name}.pem")), dir.join(format!("{name}.key")));
    std::fs::write(&cert_file, certificate.pem()).unwrap();
    std::fs::write(&key_file, key.serialize_pem()).unwrap();
    let (cert_file, key_file) = (Some(cert_file), Some(key_file));
    Tls { ca_file: Some(dir.join("ca.pem")), cert_file, key_file, ..Tls::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn certificates_name_their_users() {
    let dir = tempfile::tempdir().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    std::fs::write(dir.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    let authority = Issuer::new(params, key);
    let own = certify(dir.path(), "server", &authority);
    let running = start_with(|config| {
        config.listeners[0].url = ListenUrl::parse("https://127.0.0.1:0").unwrap();
        config.tls = TlsOptions {
            cert_file: own.cert_file,
            key_file: own.key_file,
            trusted_ca_file: own.ca_file,
            client_cert_auth: true,
            ..TlsOptions::default()
        };
    })
    .await;
    let client = |name: &str| {
        let mut config = Config::to([format!("https://{}", running.address)]);
        config.tls = Some(certify(dir.path(), name, &authority));
        Client::new(config).unwrap()
    };
    let root = client("root");
    crate::usage::report_naming(&running, &root, &client("patroni"), "/service/leader", "patroni").await;
    enable_auth(&root).await;
    root.put(put("b", "x")).await.unwrap();
    has_the_rights_of_a_reader(&client("cert")).await;
    refused(client("stranger").range(range("a/own", "")).await, DENIED);
    running.end().await;
}
