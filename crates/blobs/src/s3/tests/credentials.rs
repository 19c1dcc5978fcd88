//! Credentials from files and from mocks of the services for roles.

use super::*;

struct Client {
    bucket: Mock,
    s3: S3,
}

impl Client {
    fn new(variables: &[(&str, &str)]) -> Client {
        let bucket =
            Mock::start(
                |it| if it.head.contains("=revoked/") { refuse(400, "ExpiredToken", "") } else { ok("") },
            );
        Client { s3: S3::open_with(&options(&bucket.url), &Variables::of(variables)).unwrap(), bucket }
    }

    /// Returns the access key and the token with which a request arrived.
    fn identity(&self) -> Result<String, String> {
        put(&self.s3)?;
        let head = self.bucket.take().pop().unwrap().head;
        let after =
            |start: &str| head.split_once(start).map_or("", |it| it.1.split(['/', '\r']).next().unwrap());
        Ok(format!("{} {}", after("Credential="), after("x-amz-security-token: ")))
    }
}

fn expiration(secs: i64) -> Timestamp {
    Timestamp::now() + SignedDuration::from_secs(secs)
}

fn json(key: &str, life_secs: i64) -> Reply {
    let expiration = expiration(life_secs);
    ok(&format!(r#"{{"AccessKeyId":"{key}","SecretAccessKey":"s","Token":"t","Expiration":"{expiration}"}}"#))
}

/// Starts a metadata service that insists on IMDSv2, and gives out `answers` in turn.
fn machine(answers: Vec<Reply>) -> Client {
    let mut answers = answers.into_iter();
    let service = Mock::start(move |request| match request.line.as_str() {
        "PUT /latest/api/token" if request.head.contains("x-aws-ec2-metadata-token-ttl-seconds") => {
            ok("session")
        }
        _ if !request.head.contains("x-aws-ec2-metadata-token: session") => reply(401, "", ""),
        "GET /latest/meta-data/iam/security-credentials/" => ok("node"),
        "GET /latest/meta-data/iam/security-credentials/node" => answers.next().unwrap_or(reply(404, "", "")),
        _ => reply(404, "", ""),
    });
    Client::new(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &service.url)])
}

#[test]
fn credentials_of_the_machine_are_kept_until_they_expire_or_are_refused() {
    let client =
        machine(vec![json("expired", 0), json("revoked", 3600), json("new", 3600), json("unused", 3600)]);
    assert_eq!(client.identity().unwrap(), "expired t");
    assert!(client.identity().unwrap_err().contains("400 ExpiredToken"));
    assert_eq!([client.identity().unwrap(), client.identity().unwrap()], ["new t"; 2]);
}

#[test]
fn valid_credentials_outlast_a_failed_renewal() {
    let client = machine(vec![json("valid", 3600)]);
    client.identity().unwrap();
    client.s3.credentials.renew_at_next_use();
    assert_eq!(client.identity().unwrap(), "valid t");
    let error = machine(vec![json("a\\nb", 3600)]).identity().unwrap_err();
    assert!(error.ends_with("metadata service: the answer holds no credentials"), "{error}");
}

#[test]
fn token_files_are_read_again_at_each_renewal() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let sts = Mock::start(|request| {
        match request.body.split_once("&RoleArn=a%3Ab&RoleSessionName=kelson&WebIdentityToken=") {
            Some((_, "refused-token")) | None => refuse(400, "InvalidIdentityToken", "bad refused-token"),
            Some((_, token)) => ok(&format!(
                "<R><Credentials><SessionToken>t</SessionToken><SecretAccessKey>s</SecretAccessKey>\
             <Expiration>{}</Expiration><AccessKeyId>{token}</AccessKeyId></Credentials></R>",
                expiration(0)
            )),
        }
    });
    let agent = Mock::start(|it| {
        json(it.head.lines().find_map(|line| line.strip_prefix("authorization: ")).unwrap(), 0)
    });
    let web = Client::new(&[
        NO_METADATA,
        ("AWS_WEB_IDENTITY_TOKEN_FILE", path),
        ("AWS_ROLE_ARN", "a:b"),
        ("AWS_ENDPOINT_URL_STS", &sts.url),
    ]);
    let pod = Client::new(&[
        NO_METADATA,
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path),
    ]);
    for token in ["first", "second"] {
        fs::write(path, format!("{token}\n")).unwrap();
        assert_eq!([web.identity(), pod.identity()], [Ok(format!("{token} t")), Ok(format!("{token} t"))]);
    }
    fs::write(path, "refused-token").unwrap();
    assert_eq!(
        web.identity().unwrap_err(),
        "PUT s3://b/eu/a: web identity: 400 InvalidIdentityToken (bad ***)"
    );
}

#[test]
fn the_profile_is_read_again_for_each_request() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("credentials");
    let path = file.to_str().unwrap();
    let client = Client::new(&[NO_METADATA, ("AWS_SHARED_CREDENTIALS_FILE", path), ("AWS_PROFILE", "etcd")]);
    assert_eq!(
        client.identity().unwrap_err(),
        format!(
            "PUT s3://b/eu/a: no credentials in AWS_ACCESS_KEY_ID, nor in profile etcd of {path}; \
             AWS_EC2_METADATA_DISABLED is set"
        )
    );
    for key in ["first", "second"] {
        let keys = format!("aws_access_key_id = {key} # note\r\naws_secret_access_key=s=\n");
        fs::write(path, format!("[etcd]\n{keys}# aws_session_token=t\n[default]\naws_session_token=t\n"))
            .unwrap();
        assert_eq!(client.identity(), Ok(format!("{key} ")));
    }
    fs::write(path, "[etcd]\ncredential_process = helper\n").unwrap();
    assert!(client.identity().unwrap_err().contains("credential_process, which is not supported"));
}
