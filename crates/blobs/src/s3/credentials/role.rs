//! Fetches the temporary credentials of a role: by web identity, from a container's agent, or by IMDSv2.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use golang::system_error;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use http::{Request, request};
use jiff::Timestamp;
use object_store::aws::AwsCredential;
use url::{Url, form_urlencoded};

use crate::s3::address::{self, Address};
use crate::s3::connection::{Route, Trust};
use crate::s3::failure::element;
use crate::s3::http::{Http, Limits};
use crate::s3::options::{Proxy, S3Options};
use crate::s3::variables::Variables;

/// Source of the addresses: the AWS SDKs and Tools Reference Guide.
const METADATA_URL: &str = "http://169.254.169.254";
const METADATA_URL_IPV6: &str = "http://[fd00:ec2::254]";
const CONTAINER_URL: &str = "http://169.254.170.2";
/// Short, because outside a cloud nothing answers at the metadata address.
const METADATA_LIMITS: Limits = Limits { request: Duration::from_secs(10), stall: Duration::from_secs(3) };
const SERVICE_LIMITS: Limits = Limits { request: Duration::from_secs(30), stall: Duration::from_secs(10) };
const LIFE_MAX: Duration = Duration::from_secs(12 * 3600);

pub struct Role {
    kind: Kind,
    url: Url,
    http: Http,
}

/// Token files are read at each renewal, because Kubernetes replaces them.
enum Kind {
    WebIdentity { token_file: PathBuf, role_arn: String, session_name: String },
    Container { token_file: Option<PathBuf>, token: Option<String> },
    Machine,
}

impl Role {
    pub fn of_web_identity(
        options: &S3Options,
        address: &Address,
        s3: &Http,
        variables: &Variables,
    ) -> Result<Option<Role>, String> {
        let Some(token_file) = variables.get("AWS_WEB_IDENTITY_TOKEN_FILE") else { return Ok(None) };
        let role_arn =
            variables.get("AWS_ROLE_ARN").ok_or("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
        let default = format!("https://{}", address::amazon_host("sts", &address.region));
        let url = url_in(variables, &["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"], &default)?;
        // MinIO and Ceph serve STS themselves. Any other server is verified whatever `--s3-*` says.
        let http = if url.origin() == address.bucket_url.origin() {
            s3.clone()
        } else {
            Http::new(
                Route::new(&url, Trust::of_variables(variables), &options.proxy, variables)?,
                SERVICE_LIMITS,
            )
        };
        let kind = Kind::WebIdentity {
            token_file: token_file.into(),
            role_arn: role_arn.to_owned(),
            session_name: variables.get("AWS_ROLE_SESSION_NAME").unwrap_or("kelson").to_owned(),
        };
        Ok(Some(Role { kind, url, http }))
    }

    /// Returns `None` outside a container if the metadata service is disabled.
    pub fn of_container_or_machine(variables: &Variables) -> Result<Option<Role>, String> {
        let is = |name: &str, word: &str| {
            variables.get(name).is_some_and(|value| value.eq_ignore_ascii_case(word))
        };
        let container = Kind::Container {
            token_file: variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(PathBuf::from),
            token: variables.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(str::to_owned),
        };
        let (kind, url, limits) = if let Some(path) = variables.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        {
            let url = format!("{CONTAINER_URL}/{}", path.trim_start_matches('/'));
            (container, url_in(variables, &[], &url)?, SERVICE_LIMITS)
        } else if variables.get("AWS_CONTAINER_CREDENTIALS_FULL_URI").is_some() {
            (container, url_in(variables, &["AWS_CONTAINER_CREDENTIALS_FULL_URI"], "")?, SERVICE_LIMITS)
        } else if is("AWS_EC2_METADATA_DISABLED", "true") {
            return Ok(None);
        } else {
            let is_ipv6 = is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6");
            let default = if is_ipv6 { METADATA_URL_IPV6 } else { METADATA_URL };
            (
                Kind::Machine,
                url_in(variables, &["AWS_EC2_METADATA_SERVICE_ENDPOINT"], default)?,
                METADATA_LIMITS,
            )
        };
        let route = Route::new(&url, Trust::of_variables(variables), &Proxy::None, variables)?;
        Ok(Some(Role { kind, url, http: Http::new(route, limits) }))
    }

    /// Returns the credentials and the time until they expire.
    pub async fn fetch(&self) -> Result<(Arc<AwsCredential>, Duration), String> {
        let (source, result) = match &self.kind {
            Kind::WebIdentity { token_file, role_arn, session_name } => {
                ("web identity", self.assume(token_file, role_arn, session_name).await)
            }
            Kind::Container { token_file, token } => {
                ("container credentials", self.ask_agent(token_file.as_deref(), token.clone()).await)
            }
            Kind::Machine => ("metadata service", self.ask_metadata_service().await),
        };
        result.and_then(|body| parse(&body)).map_err(|why| format!("{source}: {why}"))
    }

    async fn assume(&self, token_file: &Path, role_arn: &str, session_name: &str) -> Result<Bytes, String> {
        let token = read_token(token_file)?;
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", "AssumeRoleWithWebIdentity"), ("Version", "2011-06-15")])
            .extend_pairs([
                ("RoleArn", role_arn),
                ("RoleSessionName", session_name),
                ("WebIdentityToken", &token),
            ])
            .finish();
        let request =
            Request::post(self.url.as_str()).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.send(request, form, &token).await
    }

    async fn ask_agent(&self, token_file: Option<&Path>, token: Option<String>) -> Result<Bytes, String> {
        let request = Request::get(self.url.as_str());
        match token_file.map(read_token).transpose()?.or(token) {
            Some(token) => self.send(request.header(AUTHORIZATION, &token), String::new(), &token).await,
            None => self.send(request, String::new(), "").await,
        }
    }

    async fn ask_metadata_service(&self) -> Result<Bytes, String> {
        let base = self.url.as_str().trim_end_matches('/');
        let text =
            |body: Bytes| String::from_utf8_lossy(&body).lines().next().unwrap_or_default().trim().to_owned();
        let request = Request::put(format!("{base}/latest/api/token")).header(CONTENT_LENGTH, 0);
        let request = request.header("x-aws-ec2-metadata-token-ttl-seconds", 60);
        let token = text(self.send(request, String::new(), "").await?);
        let get = |role: &str| {
            let request = Request::get(format!("{base}/latest/meta-data/iam/security-credentials/{role}"));
            self.send(request.header("x-aws-ec2-metadata-token", &token), String::new(), &token)
        };
        let role = text(get("").await.map_err(|why| format!("the machine has no role: {why}"))?);
        get(&role).await
    }

    /// Returns the body of the response. An error does not contain `token`.
    async fn send(&self, request: request::Builder, body: String, token: &str) -> Result<Bytes, String> {
        let request = request.body(body.into()).map_err(|error| error.to_string())?;
        let response = self.http.send(request).await;
        Ok(response.map_err(|failure| failure.describe(None, &[token.to_owned()]))?.into_body())
    }
}

/// Returns the URL in the first of `names` that is set, or else `default`.
fn url_in(variables: &Variables, names: &[&str], default: &str) -> Result<Url, String> {
    let given = names.iter().find_map(|name| Some((*name, variables.get(name)?)));
    let (name, text) = given.unwrap_or(("address of the role's service", default));
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| format!("invalid {name}: expected an http:// or https:// URL"))
}

fn read_token(path: &Path) -> Result<String, String> {
    let token = fs::read_to_string(path).map(|token| token.trim().to_owned());
    token.map_err(|error| format!("open {}: {}", path.display(), system_error::reason(&error)))
}

/// Parses the XML of STS or the JSON of the others. An error repeats nothing of `body`.
fn parse(body: &[u8]) -> Result<(Arc<AwsCredential>, Duration), String> {
    let json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    let field = |name: &str| json[name].as_str().map(str::to_owned).or_else(|| element(body, name));
    let read = || {
        let token = field("Token").or_else(|| field("SessionToken")).and_then(|token| token.parse().ok());
        let (key, secret) = (field("AccessKeyId")?.parse().ok()?, field("SecretAccessKey")?.parse().ok()?);
        let left = field("Expiration")?.parse::<Timestamp>().ok()?.duration_since(Timestamp::now());
        // Only the server can tell whether they have expired: our clock may be wrong.
        Some((
            super::credential(key, secret, token),
            Duration::try_from(left).unwrap_or_default().min(LIFE_MAX),
        ))
    };
    read().ok_or_else(|| "the answer holds no credentials".to_owned())
}

/// These tests open no connection: they only look at the address that was chosen.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::S3;
    use crate::s3::credentials::Source;

    fn chosen(variables: &[(&str, &str)]) -> String {
        let mut options = S3Options::new("b".parse().unwrap());
        options.endpoint = "http://127.0.0.1:1".parse().ok();
        match S3::open_with(&options, &Variables::of(variables)).as_ref().map(|s3| &s3.credentials.source) {
            Ok(Source::Keys(_)) => "keys".to_owned(),
            Ok(Source::WebIdentity(role) | Source::Profile(_, Some(role))) => {
                format!("{} {:?}", role.url, role.http)
            }
            Ok(Source::Profile(_, None)) => "files only".to_owned(),
            Err(why) => why.clone(),
        }
    }

    #[test]
    fn the_variables_choose_the_service_for_credentials() {
        const MOCK: &str = "http://127.0.0.1:2";
        let (metadata, disabled) =
            (("AWS_EC2_METADATA_SERVICE_ENDPOINT", MOCK), ("AWS_EC2_METADATA_DISABLED", "True"));
        let (token, role) = (("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AWS_ROLE_ARN", "arn"));
        let (key, secret) = (("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b"));
        let mock = format!("{MOCK}/ {MOCK}");
        assert_eq!(chosen(&[disabled]), "files only");
        assert_eq!(chosen(&[disabled, metadata]), "files only");
        assert_eq!(chosen(&[metadata]), mock);
        assert!(
            chosen(&[(metadata.0, "127.0.0.1:2")]).starts_with("invalid AWS_EC2_METADATA_SERVICE_ENDPOINT")
        );
        assert_eq!(chosen(&[disabled, token, role, ("AWS_ENDPOINT_URL_STS", MOCK)]), mock);
        assert_eq!(chosen(&[disabled, token, role, ("AWS_ENDPOINT_URL", MOCK)]), mock);
        assert_eq!(chosen(&[disabled, ("AWS_CONTAINER_CREDENTIALS_FULL_URI", MOCK)]), mock);
        assert_eq!(chosen(&[metadata, token, role, key, secret]), "keys");
        assert!(chosen(&[metadata, key]).contains("set AWS_SECRET_ACCESS_KEY"));
        assert!(chosen(&[metadata, token]).contains("needs AWS_ROLE_ARN"));
    }
}
