//! Tests `deploy/certificates.sh`, and the procedures in `docs/operations.md` that change certificates.

use support::failure::Outcome;

use super::cluster::Cluster;
use super::host::Host;
use support::guide::Guide;

const MEMBER_PID: &str = "$(systemctl show etcd --property MainPID --value)";

pub fn script(host: &Host) -> Outcome {
    for arguments in ["", "pki", "pki a=", "pki =b", "pki ../a"] {
        host.fails(&format!("deploy/certificates.sh {arguments}"), "Usage:")?;
    }
    host.run("test ! -e pki; deploy/certificates.sh 'my pki' a=10.0.0.1,fd00::1,a.example; mv 'my pki' pki")?;
    for name in ["-verify_ip 10.0.0.1", "-verify_ip fd00::1", "-verify_hostname a.example"] {
        host.run(&format!(
            "openssl verify -x509_strict -CAfile pki/ca.crt {name} pki/a/{{server,peer}}.crt"
        ))?;
    }
    host.run(r#"test -z "$(find pki -perm /077)""#)?;

    // A failed run keeps the CA and the issued files.
    host.run("cp -r pki before")?;
    host.fails("deploy/certificates.sh pki a=10.0.0.999", "10.0.0.999")?;
    host.fails("rm {pki,before}/ca.key; deploy/certificates.sh pki a=10.0.0.1", "ca.key")?;
    host.run("diff -r before pki")
}

pub fn renew(cluster: &Cluster, guide: &Guide) -> Outcome {
    let [issue, install] = guide.steps("Renew certificates")?;
    cluster.on_all(&format!("export PID={MEMBER_PID}"))?;
    for (issue, condition) in [(format!("DAYS=1 {issue}"), 1), (issue, 0)] {
        cluster.issue_certificates(&issue)?;
        cluster.on_all(&install)?;
        for master in &cluster.masters {
            master.wait_for(&format!(
                r#"curl -s 127.0.0.1:2381/metrics | grep '"Certificate"}} {condition}'"#
            ))?;
            master.wait_for(
                "openssl s_client -connect $ADDRESS:2379 -cert $ETCDCTL_CERT -key $ETCDCTL_KEY > handshake
                 openssl x509 -in handshake | cmp - pki/$NAME/server.crt",
            )?;
        }
    }
    cluster.on_all(&format!("test $PID = {MEMBER_PID}"))
}

pub fn replace_ca(cluster: &Cluster, guide: &Guide) -> Outcome {
    let [issue, trust_both, present, trust_new] = guide.steps("Replace the CA")?;
    let request_with = |pki| {
        format!(
            "curl -sS --cacert pki/ca.crt --cert {pki}/app/client.crt --key {pki}/app/client.key https://10.0.0.11:2379/version"
        )
    };
    cluster.issue_certificates(&issue)?;
    cluster.in_turn(&trust_both)?;
    cluster.in_turn(&present)?;
    cluster.workstation.wait_for(&request_with("pki.old"))?;
    cluster.in_turn(&trust_new)?;
    cluster.workstation.fails(&request_with("pki.old"), "curl: (")?;
    cluster.workstation.prints(&request_with("pki"), "etcdserver")
}
