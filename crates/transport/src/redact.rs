//! Removes passwords and pasted keys from arguments and environment variables before they are logged or served.
//!
//! A key gets there when its text is passed in place of its path, as in `--key-file="$KEY"`.

pub const MASK: &str = "***";
const AGE_KEY_BEGIN: &str = "AGE-SECRET-KEY-";
const PEM_BEGIN: &str = "-----BEGIN";
const PEM_END: &str = "-----END";

/// Parts of flag and variable names that mark the value as secret. They also match variables that etcd does not
/// know, such as `ETCD_ROOT_PASSWORD`.
const SECRET_NAMES: [&str; 5] = ["passw", "secret", "jwt-token", "session-token", "access-key"];

/// Returns a command line with its secrets masked.
pub fn arguments(arguments: &[String]) -> Vec<String> {
    let mut previous = "";
    // A shell splits an unquoted key into many arguments.
    let mut in_pem = false;
    let mut shown = Vec::new();
    for argument in arguments {
        let masked = match argument.split_once('=') {
            _ if in_pem => MASK.to_owned(),
            Some((flag, given)) if is_flag(flag) => format!("{flag}={}", value(flag, given)),
            _ => text(argument),
        };
        // Without knowing which flags are booleans, the argument may also be the value of the one before it.
        shown.push(if is_flag(previous) { value(previous, &masked) } else { masked });
        in_pem = (in_pem || argument.contains(PEM_BEGIN)) && !argument.contains(PEM_END);
        previous = argument;
    }
    shown
}

fn is_flag(word: &str) -> bool {
    word.starts_with('-') && !word.contains('=') && !word.contains(PEM_BEGIN)
}

/// Returns the value of the flag or variable `name` with its secrets masked.
pub fn value(name: &str, value: &str) -> String {
    let name = name.to_ascii_lowercase().replace('_', "-");
    if !value.is_empty() && SECRET_NAMES.iter().any(|part| name.contains(part)) {
        return MASK.to_owned();
    }
    match value.split_once(':') {
        Some((user, _)) if name.ends_with("-user") => format!("{user}:{MASK}"),
        _ if name.contains("s3-") && !value.contains("://") => text(&user_info(value)),
        _ => text(value),
    }
}

/// Returns any text with pasted keys and the credentials in URLs masked.
pub fn text(text: &str) -> String {
    let text = match text.split_once(AGE_KEY_BEGIN) {
        Some((before, _)) => pem(&format!("{before}{MASK}")),
        None => pem(text),
    };
    let mut parts = text.split("://");
    let first = parts.next().map(str::to_owned);
    first.into_iter().chain(parts.map(user_info)).collect::<Vec<_>>().join("://")
}

/// Masks the credentials with which `rest`, a URL without its scheme, begins.
fn user_info(rest: &str) -> String {
    let word = rest.split(' ').next().unwrap_or_default();
    // An S3 secret key may contain `/`, and is often pasted unescaped.
    let is_user_info = |before: &str| before.split_once('/').is_none_or(|(first, _)| first.contains(':'));
    match word.rfind('@') {
        Some(at @ 1..) if is_user_info(&word[..at]) => format!("{MASK}{}", &rest[at..]),
        _ => rest.to_owned(),
    }
}

/// Returns `text` with everything from the first PEM marker on masked.
pub fn pem(text: &str) -> String {
    match text.split_once(PEM_BEGIN) {
        Some((before, _)) => format!("{before}[redacted PEM data]"),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_masked() {
        for (given, expected) in [
            ("--discovery-password=a=b --name m", "--discovery-password=*** --name m"),
            ("-discovery-password -a=b --name=m", "-discovery-password *** --name=m"),
            ("--pre-vote --discovery-user=u:p", "--pre-vote --discovery-user=u:***"),
            ("--key-file=-----BEGIN YQ== -----END m", "--key-file=[redacted PEM data] *** *** m"),
            ("--s3-secret-key a --s3-session-token=b", "--s3-secret-key *** --s3-session-token=***"),
            ("--s3-proxy http://u:p@h:1 --s3-proxy=u:p@h", "--s3-proxy http://***@h:1 --s3-proxy=***@h"),
            ("--s3-endpoint=https://k:a/b@h --a=unix:///b@c", "--s3-endpoint=https://***@h --a=unix:///b@c"),
            ("--s3-insecure --s3-secret-key=a@b", "--s3-insecure --s3-secret-key=***"),
            ("--archive-identity AGE-SECRET-KEY-1A", "--archive-identity ***"),
            ("--key-file /secret/k --discovery-user u", "--key-file /secret/k --discovery-user u"),
        ] {
            let words: Vec<String> = given.split(' ').map(str::to_owned).collect();
            assert_eq!(arguments(&words).join(" "), expected);
        }
    }
}
