//! Reads a static pod's manifest, in YAML or JSON, as the kubelet does.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;
use settings::yaml;

use super::{Launch, image, read_text};

/// The places in a container that can hold a command, apart from its own.
const HANDLERS: [&str; 5] =
    ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"];

pub fn read(file: &Path) -> Result<Launch, String> {
    parse(file, &read_text(file)?)
}

fn parse(file: &Path, source: &str) -> Result<Launch, String> {
    let invalid = |why: &str| format!("{}: {why}", file.display());
    let pod = yaml::first_document(source).map_err(|why| invalid(&why))?;
    let container = match items(&pod["spec"]["containers"]) {
        [] => return Err(invalid("not a pod's manifest: it has no spec.containers")),
        [only] => only,
        all => {
            all.iter().find(|it| it["name"] == "etcd").ok_or_else(|| invalid("no container is named etcd"))?
        }
    };
    let spec = &pod["spec"];
    let mut launch = Launch { file: file.to_owned(), ..launch_of(container, spec) };
    check_start(container, spec, &mut launch);
    for handler in HANDLERS {
        let words = container.pointer(&format!("{handler}/exec/command")).map_or(&[][..], items);
        check_other_command(words.iter().map(text).collect(), &handler[1..], &mut launch);
    }
    for other in items(&spec["initContainers"]).iter().chain(items(&spec["containers"])) {
        if other["name"] != container["name"] && other["image"] == container["image"] {
            let mut start = launch_of(other, spec);
            let place = format!("container {}", text(&other["name"]));
            check_other_command(command(other, &start), &place, &mut start);
            launch.failures.extend(start.failures);
            launch.warnings.extend(start.warnings);
        }
    }
    let words = command(container, &launch);
    if words[0].starts_with('-') {
        return Err(invalid("the container relies on its image's entry point: add `command: [etcd]`"));
    }
    let commands = launch.set_command(words)?;
    image::check_programs(&commands, "the pod", &mut launch);
    Ok(launch)
}

/// Returns the start of a container with Kelson's image, without its command.
fn launch_of(container: &Value, spec: &Value) -> Launch {
    let mut launch = Launch {
        is_pod: true,
        locked_bytes_max: may_lock_memory(container, spec).then_some(u64::MAX),
        working_dir: container["workingDir"].as_str().unwrap_or(image::WORKING_DIR).into(),
        ..Launch::default()
    };
    read_variables(container, &mut launch);
    launch.mounts = mounts(container, items(&spec["volumes"]), &launch.variables);
    launch
}

/// Returns the container's command line, or else the image's.
fn command(container: &Value, launch: &Launch) -> Vec<String> {
    let words = items(&container["command"]).iter().chain(items(&container["args"]));
    let words: Vec<String> = words.map(|word| expand(&text(word), &launch.variables)).collect();
    if words.is_empty() { vec!["/usr/local/bin/etcd".to_owned()] } else { words }
}

/// Checks the programs of a command that does not start the member.
fn check_other_command(words: Vec<String>, place: &str, launch: &mut Launch) {
    if words.is_empty() {
        return;
    }
    match launch.follow(words) {
        Ok(commands) => image::check_programs(&commands, place, launch),
        Err(part) => launch.warnings.push(format!(
            "{place} not checked: its script has {part}. Kelson's image has only etcd, etcdctl, etcdutl and /bin/sh"
        )),
    }
}

/// Reports the settings for which the kubelet or the kernel would refuse Kelson's image.
fn check_start(container: &Value, spec: &Value, launch: &mut Launch) {
    let image = text(&container["image"]);
    let is_from_registry = image.contains("kelson") && !image.starts_with("localhost/");
    if container["imagePullPolicy"] == "Always" && !is_from_registry {
        let text =
            "imagePullPolicy is Always, but no registry serves the imported image: set it to IfNotPresent";
        launch.failures.push(text.to_owned());
    }
    if security(container, spec, "runAsNonRoot") == true && security(container, spec, "runAsUser").is_null() {
        let text =
            "runAsNonRoot refuses Kelson's image, which sets no user: set runAsUser to the owner of the data";
        launch.failures.push(text.to_owned());
    }
    if security(container, spec, "seccompProfile")["type"] == "Localhost" {
        let text = "seccompProfile not checked: it must allow the system calls in docs/hardening.md";
        launch.warnings.push(text.to_owned());
    }
}

/// Returns whether the process has `CAP_IPC_LOCK` outside a user namespace. Only root keeps added capabilities.
fn may_lock_memory(container: &Value, spec: &Value) -> bool {
    let context = &container["securityContext"];
    let lists = |list: &str, name: &str| {
        items(&context["capabilities"][list]).iter().any(|it| text(it).eq_ignore_ascii_case(name))
    };
    let is_added = lists("add", "IPC_LOCK") || (lists("add", "ALL") && !lists("drop", "ALL"));
    let is_root = security(container, spec, "runAsUser").as_u64().unwrap_or(0) == 0;
    (context["privileged"] == true || (is_added && !lists("drop", "IPC_LOCK")))
        && is_root
        && spec["hostUsers"] != false
}

/// Returns a field of the container's security context, or else of the pod's.
fn security<'a>(container: &'a Value, spec: &'a Value, field: &str) -> &'a Value {
    container["securityContext"].get(field).unwrap_or(&spec["securityContext"][field])
}

fn read_variables(container: &Value, launch: &mut Launch) {
    for variable in items(&container["env"]) {
        let name = text(&variable["name"]);
        if variable["valueFrom"].is_null() {
            let value = expand(&text(&variable["value"]), &launch.variables);
            launch.variables.insert(name, value);
        } else {
            launch
                .warnings
                .push(format!("{name} not checked: it has valueFrom; check a copy with its value"));
        }
    }
    if !items(&container["envFrom"]).is_empty() {
        launch.warnings.push("envFrom not checked: check a copy that lists its variables".to_owned());
    }
}

fn mounts(
    container: &Value,
    volumes: &[Value],
    variables: &BTreeMap<String, String>,
) -> BTreeMap<PathBuf, Option<PathBuf>> {
    let host_path = |mount: &Value| {
        let volume = volumes.iter().find(|volume| volume["name"] == mount["name"])?;
        let sub_path = text(&mount["subPath"]) + &expand(&text(&mount["subPathExpr"]), variables);
        Some(Path::new(volume["hostPath"]["path"].as_str()?).join(sub_path))
    };
    let mounts = items(&container["volumeMounts"]).iter();
    mounts.map(|mount| (text(&mount["mountPath"]).into(), host_path(mount))).collect()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a value as text, whether or not the file quotes it.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Replaces `$(NAME)` and `$$`. A reference to an undefined variable stays as it is.
fn expand(mut text: &str, variables: &BTreeMap<String, String>) -> String {
    let mut expanded = String::new();
    while let Some((before, after)) = text.split_once('$') {
        let reference = after.strip_prefix('(').and_then(|rest| rest.split_once(')'));
        let defined = reference.and_then(|(name, rest)| Some((variables.get(name)?.as_str(), rest)));
        let (value, rest) = defined.unwrap_or(("$", after.strip_prefix('$').unwrap_or(after)));
        expanded.extend([before, value]);
        text = rest;
    }
    expanded + text
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "spec:
  containers:
  - name: sidecar
  - name: etcd
    command: [etcd, --name=$(A)-$$(A)-$(B)]
    args: [--max-wals,\t'7', --max-txn-ops, 8]
    env: [{name: A, value: 1}]
    volumeMounts:
    - {name: b, mountPath: /data/wal/, subPath: sub}
    - {name: a, mountPath: /data}
    - {name: c, mountPath: /data/tmp}
  volumes:
  - {name: a, hostPath: {path: /a}}
  - {name: b, hostPath: {path: /b}}
  - {name: c, emptyDir: {}}
";

    #[test]
    fn arguments_are_expanded_also_in_a_file_from_windows() {
        for source in [POD.to_owned(), format!("\u{feff}{}", POD.replace('\n', "\r\n"))] {
            let launch = parse(Path::new("pod"), &source).unwrap();
            assert_eq!(launch.arguments, ["--name=1-$(A)-$(B)", "--max-wals", "7", "--max-txn-ops", "8"]);
        }
    }

    #[test]
    fn the_innermost_mount_locates_a_path() {
        let launch = parse(Path::new("pod"), POD).unwrap();
        let locate = |path| launch.locate(path).ok().map(|path| path.display().to_string());
        assert_eq!(locate("/data/x").as_deref(), Some("/a/x"));
        // A relative path starts at the working directory of Kelson's image.
        assert_eq!(locate("data/x"), None);
        assert_eq!(locate("/data/wal").as_deref(), Some("/b/sub"));
        assert_eq!([locate("/database"), locate("/data/tmp/x")], [None, None]);
    }

    /// Parses a pod with `fields` in its container. `spec` holds further fields of the pod.
    fn pod(fields: &str, spec: &str) -> Launch {
        let source = format!("spec: {{containers: [{{name: etcd, image: old, {fields}}}], {spec}}}");
        parse(Path::new("pod"), &source).unwrap()
    }

    #[test]
    fn a_pod_that_the_image_cannot_start_fails_with_the_cause() {
        let volume = "volumes: [{name: v, hostPath: {path: /absent}}]";
        for (fields, spec, cause) in [
            ("command: [/usr/local/bin/etcd-3.6.4]", "", "runs /usr/local/bin/etcd-3.6.4,"),
            ("command: [/usr/bin/etcd]", "", "runs /usr/bin/etcd,"),
            ("command: [/go-runner, etcd]", "", "runs /go-runner,"),
            ("command: [bash, -c, exec etcd]", "", "runs bash,"),
            ("command: [sh, -c, 'mkdir /a; exec etcd']", "", "runs mkdir,"),
            ("command: [sh, -c, 'N=$(nproc) etcd']", "", "runs nproc,"),
            ("command: [etcd], env: [{name: PATH, value: /opt}]", "", "runs etcd,"),
            ("volumeMounts: [{name: v, mountPath: /usr/local}]", volume, "runs /usr/local/bin/etcd,"),
            ("livenessProbe: {exec: {command: [sh, -ec, curl a]}}", "", "livenessProbe runs curl,"),
            ("", "initContainers: [{name: a, image: old, command: [cp]}]", "container a runs cp,"),
            ("imagePullPolicy: Always", "", "imagePullPolicy"),
            ("", "securityContext: {runAsNonRoot: true}", "runAsNonRoot"),
        ] {
            let failures = pod(fields, spec).failures;
            assert!(failures.len() == 1 && failures[0].contains(cause), "{fields} {spec}: {failures:?}");
        }
    }

    #[test]
    fn a_pod_may_use_the_shell_and_the_programs_of_other_images_and_volumes() {
        for (fields, spec) in [
            ("command: [/bin/sh, -ec, 'echo start; exec /usr/local/bin/etcd --name a']", ""),
            ("livenessProbe: {exec: {command: [/bin/sh, -ec, ETCDCTL_API=3 etcdctl get foo]}}", ""),
            ("securityContext: {runAsUser: 60}", "securityContext: {runAsNonRoot: true}"),
            ("", "initContainers: [{name: a, image: busybox, command: [cp]}]"),
            (
                "command: [/host/env, etcd], volumeMounts: [{name: v, mountPath: /host}]",
                "volumes: [{name: v, hostPath: {path: /usr/bin}}]",
            ),
        ] {
            let launch = pod(fields, spec);
            assert_eq!([launch.failures, launch.warnings].concat(), [""; 0], "{fields} {spec}");
        }
    }

    #[test]
    fn only_root_keeps_an_added_capability() {
        let fields = "securityContext: {capabilities: {add: [IPC_LOCK], drop: [ALL]}}";
        let limits = ["", "securityContext: {runAsUser: 60}", "hostUsers: false"]
            .map(|spec| pod(fields, spec).locked_bytes_max);
        assert_eq!(limits, [Some(u64::MAX), None, None]);
    }
}
