//! Builds clients and the output format from the global flags and the environment.

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Config, Endpoint, HttpProxy, Security, Tls, Warning};
use cobra::{Exit, Flags, Invocation, exit, print_diagnostic};
use tokio::time::Instant;

use crate::hints::connections;
use crate::output::{Format, yaml};
use crate::{credentials, discovery, environment, log};

/// A command's connection settings, timeout and output format.
pub struct Session {
    config: Config,
    endpoints: Vec<String>,
    command_timeout: Duration,
    /// Whether `--command-timeout` was set explicitly.
    pub timeout_given: bool,
    pub format: Format,
}

impl Session {
    /// Reads the global flags and `ETCDCTL_*`. `known_variables` are read by the command itself and cause no
    /// warning.
    pub async fn new(invocation: &mut Invocation, known_variables: &[&str]) -> Result<Session, Exit> {
        let flags = &mut invocation.flags;
        let variables: Vec<_> = std::env::vars_os().collect();
        environment::apply(flags, &variables, known_variables)?;
        if flags.bool("debug") {
            for (flag, value, _) in flags.inherited() {
                print_diagnostic(format!("{}={value}", environment::variable(flag.name)));
            }
        }
        let endpoints = discovery::endpoints(flags).await?;
        let tls = credentials::tls(flags)?;
        let token = Some(flags.text("auth-jwt-token")).filter(|token| !token.is_empty());
        let user = match token {
            Some(_) => None,
            None => credentials::user_of("", flags, "Password: ")?,
        };
        let hex = flags.bool("hex");
        let format = Format::parse(&flags.text("write-out"), hex)
            .ok_or_else(|| Exit::new(exit::BAD_FEATURE, "unsupported output format"))?;
        // Rejected before any request is sent, so that a write does not take effect without its result.
        if matches!(format, Format::Yaml(_)) && flags.long(yaml::SHOW_SECRETS.name).is_none() {
            let hint = "only `get` and `watch` print YAML; use `-w json`".to_owned();
            return Err(Exit::new(exit::BAD_FEATURE, "unsupported output format").with_hint(Some(hint)));
        }
        let mut config = Config::to(&endpoints);
        config.tls = tls;
        config.http_proxy = HttpProxy::from_environment();
        config.dial_timeout = flags.duration("dial-timeout");
        config.keepalive_time = flags.duration("keepalive-time");
        config.keepalive_timeout = flags.duration("keepalive-timeout");
        set_limits(&mut config, flags)?;
        (config.user, config.token) = (user, token);
        config.on_warning = Some(Arc::new(warn));
        config.on_connection = Some(Arc::new(connections::record));
        Ok(Session {
            config,
            endpoints,
            command_timeout: flags.duration("command-timeout"),
            timeout_given: flags.changed("command-timeout"),
            format,
        })
    }

    /// Replaces the endpoints and TLS options.
    pub fn redirect(&mut self, endpoints: Vec<String>, tls: Option<Tls>) {
        (self.endpoints, self.config.tls) = (endpoints, tls);
    }

    /// Stops logging retries, for a command that reports failures itself.
    pub fn silence_retries(&mut self) {
        self.config.on_warning = None;
    }

    pub fn tls(&self) -> Option<&Tls> {
        self.config.tls.as_ref()
    }

    /// Returns a client for all endpoints, logged in if a user is configured. Its calls have no deadline, so
    /// outages are reported while they last.
    pub async fn client(&self) -> Result<Client, Exit> {
        Ok(self.reporting_outages(self.client_to(&self.endpoints).await?))
    }

    /// Returns a client for the given endpoints.
    pub async fn client_to(&self, endpoints: &[String]) -> Result<Client, Exit> {
        connect(self.config.clone(), endpoints).await
    }

    /// Returns a client for all endpoints that has not logged in yet. Its first call does so.
    pub fn client_before_login(&self) -> Result<Client, Exit> {
        new_client(self.config.clone(), &self.endpoints)
    }

    /// Returns the time limit of one short call.
    pub fn command_timeout(&self) -> Duration {
        self.command_timeout
    }

    /// Returns a client for another cluster, with separate TLS options and credentials.
    pub async fn client_elsewhere(
        &self,
        endpoint: &str,
        tls: Option<Tls>,
        user: Option<(String, String)>,
    ) -> Result<Client, Exit> {
        let config = Config { tls, user, token: None, ..self.config.clone() };
        Ok(self.reporting_outages(connect(config, &[endpoint.to_owned()]).await?))
    }

    fn reporting_outages(&self, client: Client) -> Client {
        if self.format.is_for_people() {
            tokio::spawn(connections::report_outages(client.endpoints().map(Endpoint::to_string).collect()));
        }
        client
    }

    /// Returns the deadline of a command that starts now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.command_timeout
    }

    /// Returns a client whose calls share one `--command-timeout`.
    pub async fn timed_client(&self) -> Result<Client, Exit> {
        let client = self.client_to(&self.endpoints).await?;
        Ok(client.with_deadline(self.deadline()))
    }

    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }
}

/// Returns false for a member's URL that would carry a password or token in clear, although the operator chose TLS.
pub fn may_dial(client: &Client, url: &str) -> bool {
    let config = client.config();
    let uses_tls = |endpoint: &Endpoint| match endpoint.security() {
        Security::Plain => false,
        Security::Tls => true,
        Security::AsConfigured => config.tls.is_some(),
    };
    let has_secret = config.user.is_some() || config.token.is_some();
    !has_secret || uses_tls(&Endpoint::parse(url)) || !client.endpoints().any(uses_tls)
}

async fn connect(config: Config, endpoints: &[String]) -> Result<Client, Exit> {
    let client = new_client(config, endpoints)?;
    client.log_in().await.map_err(|error| Exit::new(exit::BAD_CONNECTION, error))?;
    Ok(client)
}

fn new_client(config: Config, endpoints: &[String]) -> Result<Client, Exit> {
    let endpoints = endpoints.iter().map(|text| Endpoint::parse(text)).collect();
    Client::new(Config { endpoints, ..config }).map_err(|error| match error {
        client::Error::Tls(_) => Exit::bad_args(error),
        error => Exit::new(exit::BAD_CONNECTION, error),
    })
}

fn set_limits(config: &mut Config, flags: &Flags) -> Result<(), Exit> {
    let (send, recv) = (flags.int("max-request-bytes"), flags.int("max-recv-bytes"));
    if recv > 0 && send > recv {
        let message =
            format!("gRPC message recv limit ({recv} bytes) must be greater than send limit ({send} bytes)");
        return Err(Exit::new(exit::BAD_CONNECTION, message));
    }
    if let Some(send) = usize::try_from(send).ok().filter(|&send| send > 0) {
        config.max_send_bytes = send;
    }
    if let Some(recv) = usize::try_from(recv).ok().filter(|&recv| recv > 0) {
        config.max_recv_bytes = recv;
    }
    Ok(())
}

fn warn(warning: &Warning<'_>) {
    let fields = [
        ("target", format!("etcd-endpoints://{}", warning.target)),
        ("method", warning.method.to_owned()),
        ("attempt", warning.attempt.to_string()),
        ("error", warning.error.clone()),
    ];
    log::line("warn", Some("etcd-client"), "client/call.rs", "retrying of unary invoker failed", &fields);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_for_a_tls_endpoint_is_not_sent_in_clear() {
        let client = |url, user| Client::new(Config { user, ..Config::to([url]) }).unwrap();
        let user = || Some(("root".to_owned(), "sesame".to_owned()));
        assert!(!may_dial(&client("https://a.test:1", user()), "http://b.test:1"));
        assert!(may_dial(&client("https://a.test:1", user()), "https://b.test:1"));
        assert!(may_dial(&client("http://a.test:1", user()), "http://b.test:1"));
        assert!(may_dial(&client("https://a.test:1", None), "http://b.test:1"));
    }
}
