//! Deletes a namespace under a real control plane, and brings it back with the commands of `docs/undelete.md`.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use jiff::Timestamp;
use serde_json::{Value, json};
use support::failure::{During, OrFail, Outcome, ensure};
use support::guide::Guide;
use support::ports;

use crate::bench::{Bench, SOON};
use crate::control_plane::ENCRYPTION_KEY_NAME;
use crate::process::{Ran, run};
use crate::wait;

/// The kinds of `manifests/shop.yaml`, and those that controllers add to it.
const KINDS: &str = "deployments,replicasets,services,secrets,configmaps,serviceaccounts,pvc,jobs,gadgets";

/// The revision in the guide's examples.
const EXAMPLE_REVISION: &str = "48213377";

struct Run<'b> {
    bench: &'b mut Bench,
    guide: Guide,
    archive_dir: PathBuf,
}

pub fn all(bench: &mut Bench) -> Outcome {
    let archive_dir = bench.folder.join("archive");
    let mut run = Run { bench, guide: Guide::read("docs/undelete.md")?, archive_dir };
    run.start()?;
    run.namespace()?;
    run.one_object()?;
    run.encrypted()?;
    run.guide.finish()
}

impl Run<'_> {
    fn start(&mut self) -> Outcome {
        let bench = &mut *self.bench;
        bench.transcript.step("A control plane whose etcd writes an archive, and a namespace");
        bench
            .etcd
            .member
            .flags
            .extend([format!("--archive-dir={}", self.archive_dir.display()), "--archive=1s".into()]);
        bench.etcd.start()?;
        // Kubernetes' default, so that the history outlasts the run.
        bench.apiserver_flags.push("--etcd-compaction-interval=5m".to_owned());
        bench.node_count = 1;
        bench.start_apiserver("first")?;
        bench.start_controllers_and_nodes()?;
        bench.show("create -f manifests/gadgets.yaml")?;
        wait::until("the custom kind", SOON, || Ok(bench.kubectl_output(&["get", "gadgets"])?))?;
        bench.show("create -f manifests/shop.yaml")?;
        self.await_controllers()
    }

    fn await_controllers(&mut self) -> Outcome {
        let get = |object: &str, path: &str| format!("-n shop get {object} -o jsonpath={{{path}}}");
        self.bench.show_when(&get("deployment/web", ".status.readyReplicas"), "2")?;
        self.bench.show_when(&get("pvc/data", ".status.phase"), "Bound")?;
        self.bench.show_when(&get("secret/clerk", ".data.namespace"), "c2hvcA==")?;
        self.bench.show_when(&get("configmap/kube-root-ca.crt", ".kind"), "ConfigMap")
    }

    fn namespace(&mut self) -> Outcome {
        self.bench.transcript.step("The namespace is deleted, and all three sources print the same");
        let before = self.objects()?;
        self.bench.show("delete namespace shop --wait=false")?;
        self.bench.show_when(&format!("-n shop get {KINDS} -o name"), "")?;
        self.follow("1. Save a snapshot now")?;
        let from_snapshot = self.print("From the snapshot")?;
        let from_store = self.print("From the live store")?;
        self.bench.transcript.check_equal(
            "the live store agrees with the snapshot",
            &from_store,
            &from_snapshot,
        );
        self.await_archive()?;
        let from_archive = self.print("From the archive")?;
        self.bench.transcript.check_equal(
            "the archive agrees with the snapshot",
            &from_archive,
            &from_snapshot,
        );

        self.bench.transcript.step("The namespace comes back");
        self.follow("Volumes")?;
        self.follow("4. Create it")?;
        self.await_controllers()?;
        let after = self.objects()?;
        self.bench.transcript.check_equal("each object is as before", &after, &before);
        Ok(())
    }

    /// Returns the namespace's objects, without the values that Kubernetes assigns anew.
    fn objects(&self) -> Outcome<String> {
        let list: Value =
            serde_json::from_str(&self.bench.kubectl_output(&["-n", "shop", "get", KINDS, "-o", "json"])?)?;
        let mut lines = String::new();
        for mut item in list["items"].as_array().cloned().or_fail("kubectl printed no list")? {
            let uid = item["metadata"]["uid"].as_str().or_fail("an object has no uid")?.to_owned();
            for assigned in ["/spec/clusterIP", "/spec/clusterIPs", "/spec/ports/1/nodePort", "/data/token"] {
                item.pointer_mut(assigned).map(Value::take);
            }
            // Kubernetes copies the labels with a Job's uid from its template only if the Job has no label at all.
            if let Some(Value::Object(labels)) = item.pointer_mut("/metadata/labels") {
                labels.retain(|_, value| *value != uid);
                ensure!(!labels.contains_key("controller-uid"), "a Job has kept the uid of its predecessor");
            }
            let metadata = &item["metadata"];
            let kept =
                json!([item["kind"], metadata["name"], metadata["labels"], item["spec"], item["data"]]);
            lines += &(kept.to_string().replace(&uid, "UID") + "\n");
        }
        Ok(lines)
    }

    fn one_object(&mut self) -> Outcome {
        self.bench.transcript.step("One object is changed and deleted, and both are undone");
        // The archive knows times to 100 ms, so the moment must lie well between two changes.
        self.await_archive()?;
        let before_change = Timestamp::now().to_string();
        self.await_archive()?;
        self.bench.show(r#"-n shop patch configmap colours -p '{"data":{"wall":"red"}}'"#)?;
        self.bench.show("-n shop delete configmap colours")?;
        self.await_archive()?;
        let [history, create, undo] = self.guide.steps("One object")?;
        let history = self.must(&history)?;
        let has_line =
            |words: [&str; 2]| history.lines().any(|line| words.iter().all(|word| line.contains(word)));
        let is_whole = has_line(["kubectl-create", "created"]) && has_line(["kubectl-patch", "data.wall"]);
        self.bench
            .transcript
            .check("the history names the writers", is_whole && has_line([" - ", "deleted"]));
        self.bench.transcript.check("it has the diff", history.contains("\n-  wall: blue\n+  wall: red\n"));
        for (commands, colour) in [(create, "red"), (undo.replace("04:10", &before_change), "blue")] {
            self.must(&commands)?;
            let wall = self.bench.show("-n shop get configmap colours -o jsonpath={.data.wall}")?;
            self.bench.transcript.check_equal(&format!("the wall is {colour}"), &wall, colour);
        }
        Ok(())
    }

    fn encrypted(&mut self) -> Outcome {
        self.bench
            .transcript
            .step("A Secret that Kubernetes has encrypted is named, and a temporary API server reads it");
        self.bench.stop_controllers_and_nodes()?;
        self.bench.stop_apiserver()?;
        self.bench.kubernetes.variant.encrypts = true;
        self.bench.start_apiserver("encrypting")?;
        self.bench.show(r#"-n shop patch secret till -p '{"stringData":{"password":"simsalabim"}}'"#)?;
        // Without controllers the deletion only begins.
        self.bench.show("delete namespace shop --wait=false")?;
        self.bench.show("-n shop delete secret till")?;
        self.follow("1. Save a snapshot now")?;
        self.await_archive()?;
        let refusal = self.shell(&self.guide.commands("From the archive")?.concat())?;
        let is_named =
            ["/registry/secrets/shop/till", ENCRYPTION_KEY_NAME].iter().all(|it| refusal.stderr.contains(it));
        let is_refused = !refusal.success && self.read("shop.yaml")?.is_empty();
        self.bench.transcript.check("nothing is printed, and both keys are named", is_refused && is_named);
        let revision = refusal.stderr.split_once("at revision ").and_then(|(_, rest)| rest.split_once(':'));

        let mut config: Value = serde_json::from_str(&self.read("encryption.yaml")?)?;
        config["resources"][0]["providers"].as_array_mut().or_fail("no providers")?.reverse();
        fs::write(self.bench.folder.join("decrypt.yaml"), config.to_string())?;
        let mut script = "trap 'kill -KILL $apiserver_pid $etcd_pid 2> /dev/null || true' EXIT\n".to_owned();
        for heading in [
            "1. Start a copy of the store",
            "2. Start a temporary API server",
            "3. Decrypt and print",
            "Without an archive",
            "4. Remove the copy",
        ] {
            script += &self.guide.commands(heading)?.concat();
        }
        // A loop that never ends would leave both servers running.
        script = script.replace("do sleep 1;", "do [ $((tries += 1)) -lt 200 ]; sleep 0.2;");
        let [client, peer, api] = ports::free_array()?;
        script = script.replace("12379", "$client").replace("12380", "$peer").replace("16443", "$api");
        script.insert_str(0, &format!("client={client} peer={peer} api={api}\n"));
        self.must(&script.replace(EXAMPLE_REVISION, revision.or_fail("the error names no revision")?.0))?;
        for (file, kind) in [("shop.yaml", "Deployment"), ("till.yaml", "Secret")] {
            let yaml = self.read(file)?;
            let is_whole =
                yaml.contains("password: c2ltc2FsYWJpbQ==\n") && yaml.contains(&format!("\nkind: {kind}\n"));
            self.bench
                .transcript
                .check(&format!("{file} has the password"), is_whole && !yaml.contains(" uid: "));
        }
        Ok(())
    }

    /// Waits until the archive has a base, and reaches the present.
    fn await_archive(&self) -> Outcome {
        let command = format!("etcdutl archive get /registry/namespaces/default --at {}", Timestamp::now());
        wait::until("the archive reaches the present", SOON, || {
            let ran = run(&mut self.command(&command)?, None, SOON)?;
            if ran.success { Ok(()) } else { Err(ran.stderr) }
        })
    }

    /// Runs the commands under a heading, and returns the file that they write.
    fn print(&mut self, heading: &str) -> Outcome<String> {
        self.follow(heading)?;
        self.read("shop.yaml")
    }

    fn read(&self, file: &str) -> Outcome<String> {
        fs::read_to_string(self.bench.folder.join(file)).during(file)
    }

    fn follow(&mut self, heading: &str) -> Outcome {
        self.must(&self.guide.commands(heading)?.concat()).map(drop)
    }

    fn must(&mut self, script: &str) -> Outcome<String> {
        let ran = self.shell(script)?;
        ensure!(ran.success, "{script}: {}", ran.stderr);
        Ok(ran.text())
    }

    fn shell(&mut self, script: &str) -> Outcome<Ran> {
        self.bench.transcript.command(script.trim_end());
        let ran = run(&mut self.command(script)?, None, 2 * SOON)?;
        self.bench.transcript.remark(&format!("{}{}", ran.text(), ran.stderr));
        Ok(ran)
    }

    /// Returns a shell in the run's folder, with the variables of an operator.
    fn command(&self, script: &str) -> Outcome<Command> {
        let Bench { etcd, folder, kubernetes, .. } = &*self.bench;
        let programs = &etcd.member.programs;
        let ours =
            [&programs.etcdutl, &programs.etcdctl, &programs.etcd].into_iter().filter_map(|it| it.parent());
        let mut path = OsString::new();
        ours.chain([kubernetes.programs.as_path()])
            .for_each(|dir| path.extend([dir.as_os_str(), ":".as_ref()]));
        path.push(std::env::var_os("PATH").unwrap_or_default());
        let mut command = Command::new("bash");
        command.args(["-e", "-o", "pipefail", "-c", script]).current_dir(folder);
        command
            .env("PATH", path)
            .env("HOME", folder)
            .env("KUBECONFIG", &self.bench.control_plane()?.kubeconfig);
        command.env("ETCD_ARCHIVE_DIR", &self.archive_dir).env("AWS_EC2_METADATA_DISABLED", "true");
        etcd.point_etcdctl(&mut command);
        Ok(command)
    }
}
