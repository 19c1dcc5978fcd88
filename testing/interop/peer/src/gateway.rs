//! Sends requests through the JSON gateway, with or without a token.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use support::failure::{During, OrFail, Outcome};
use support::http::{Client, TIMEOUT};
use support::member::Member;

/// Sends `count` puts in sequence, so that each gets its own log entry. `user` is `name:password`.
pub fn put(member: &Member, user: Option<&str>, count: usize) -> Outcome {
    let token = user.map(|user| log_in(member, user)).transpose()?;
    for n in 0..count {
        let put = json!({"key": STANDARD.encode(format!("b{n}")), "value": STANDARD.encode(n.to_string())});
        post(member, token.as_deref(), "kv/put", &put)?;
    }
    Ok(())
}

/// Authenticates as `name:password`, and returns the token.
pub fn log_in(member: &Member, user: &str) -> Outcome<String> {
    let (name, password) = user.split_once(':').or_fail("no password")?;
    let response = member.call("auth/authenticate", &json!({"name": name, "password": password}))?;
    Ok(response["token"].as_str().or_fail("no token in the response")?.to_owned())
}

pub fn post(member: &Member, token: Option<&str>, method: &str, body: &Value) -> Outcome {
    let (url, header) = (format!("{}/v3/{method}", member.client_url), token.map(|it| ("Authorization", it)));
    let response = Client::new(TIMEOUT).send("POST", url, header.as_slice(), body.to_string().as_bytes())?;
    response.success().map(drop).during(format!("{method} at {}", member.name))
}
