use proptest::prelude::*;

use super::*;

/// Lines with a secret at `§`, as commands, journals and JSON have them.
const PLACES: [&str; 36] = [
    "m1 root[7]: password=§",
    "db.password: § is wrong",
    r#"{"user":"ada","apiKey":"§ §"}"#,
    r#"{"text":"sent {\"client_secret\":\"§\"}"}"#,
    "client-key-data: §",
    "PGPASSWORD=§ psql",
    "export SECRET_OF_SHOP='§ §'; ./deploy",
    "ANY=§1 ./deploy",
    "helm install --set auth.rootPassword=§ db",
    "etcdctl --password § get a",
    r#"vault login -token "§ §""#,
    "Authorization: Basic §",
    "map[Authorization:[Token §]]",
    "Set-Cookie: a=b; session=§",
    "got Bearer §",
    "curl -H 'X-Tenant: §' h",
    r#"wget --header="X-Tenant: §" h"#,
    "curl -u ada:§ h",
    "curl -uada:§ h",
    "curl --user 'ada:§ §' h",
    "mysql -h db -p§ shop",
    "sshpass -p § ssh h",
    "docker login -u ada -p § r",
    "redis-cli -h db -a § ping",
    "kubectl create secret generic s --from-literal=a=§",
    "curl https://ada:§@h/",
    "curl https://§@h",
    "proxy=http://ada:p@§@proxy:3128",
    "postgres://ada:a/§@db/shop",
    "curl ada:§@h",
    "GET https://h/a?b=c&sig=§",
    "Env:[]EnvVar{EnvVar{Name:A,Value:b,ValueFrom:nil,},EnvVar{Name:C,Value:d,§,ValueFrom:nil,},}",
    "HTTPHeader{Name:X-Tenant,Value:§,}",
    r#""env":[{"name":"A","value":"§"}]"#,
    "ghp_§§",
    "AGE-SECRET-KEY-1§§",
];

fn known(environment: &[(&str, &str)]) -> Known {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    Known::new(environment.iter().map(owned).collect())
}

#[test]
fn only_the_secret_goes() {
    let key = "0123456789abcdef".repeat(4);
    for (text, expected) in [
        (
            &*format!("kubeadm join abcdef.0123456789abcdef {key} -v"),
            "kubeadm join [secret] [secret] -v",
        ),
        (
            "curl https://u:x@h/a?b",
            "curl https://[secret]@h/a?[secret]",
        ),
        ("Cookie: a=b", "Cookie: [secret]"),
        ("A_TOKEN=x; regent up", "A_TOKEN=[secret]; regent up"),
        (r#"{"token":"x","a":1}"#, r#"{"token":"[secret]","a":1}"#),
        (
            "as eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln\n",
            "as [secret]\n",
        ),
    ] {
        assert_eq!(redact(text), expected);
        assert_eq!(redact(expected), expected);
    }
}

#[test]
fn what_a_diagnosis_needs_stays() {
    let digest = "0123456789abcdef".repeat(4);
    for line in [
        &*format!("image pause:3.10@sha256:{digest} at m1.kube-system, oci://r:5000/i@sha256"),
        r#"Put "https://10.0.0.1:6443/leases/m2?timeout=10s": context deadline exceeded"#,
        "--authorization-mode=Node,RBAC --token-ttl=2h --client-cert-auth=true --tls-private-key-file=/etc/a.key",
        r#"token_manager.go:121] "Couldn't get it" key="kube-system/dns" err="invalid bearer token""#,
        "KUBECONFIG=/etc/kubernetes/admin.conf NODE=m1 regent rehearse --without-secrets --keep",
        r#"curl -H "Authorization: Bearer $TOKEN" --password ${PASSWORD} https://***@h"#,
        "journalctl -u kubelet; ssh -p 22 root@m1; mkdir -p a",
    ] {
        assert_eq!(redact_line(line, &known(&[])), line);
    }
}

#[test]
fn a_private_key_goes_even_if_it_is_cut() {
    let (begin, end) = (
        "-----BEGIN EC PRIVATE KEY-----",
        "-----END EC PRIVATE KEY-----",
    );
    let body = "MIIE".repeat(16);
    let whole = format!("a: {begin}\n{body}\nc2hvcnQ=\n{end}\nb");
    assert_eq!(redact(&whole), "a: [private key]\nb");
    assert_eq!(redact(&whole.replace('\n', "\\n")), "a: [private key]");
    assert_eq!(redact(&format!("m1: {body}\n")), "m1: [secret]\n");
    let endless = format!("{begin}\n{}last", "log\n".repeat(LONGEST_KEY));
    assert_eq!(redact(&endless), "[private key]\nlog\nlast");
}

#[test]
fn the_end_of_a_log_does_not_begin_inside_a_secret() {
    let log = b"password=hunter2\nlast\n";
    assert_eq!(redact_tail(log, 15), "last\n");
    assert_eq!(redact_tail(log, 99), "password=[secret]\nlast\n");
}

#[test]
fn values_of_the_environment_are_replaced_by_their_names() {
    let mut known = known(&[
        ("SHOP_TOKEN", "abcd"),
        ("ANY", "correct-horse"),
        ("HTTPS_PROXY", "http://ada:staple@proxy"),
        ("PIN", "battery"),
        ("PWD", "/home/ada/cluster"),
        ("USE_AUTH", "true"),
        ("JOB", "failover"),
    ]);
    known.remember("./unlock \"$PIN\" $PWD");
    assert_eq!(
        redact_line(
            "abcd correct-horse staple battery /home/ada/cluster true failover",
            &known
        ),
        "$SHOP_TOKEN $ANY [secret] $PIN /home/ada/cluster true failover"
    );
}

#[test]
fn a_remembered_secret_goes_without_the_words_around_it() {
    for command in [
        "login --password hunter22",
        "curl -u ada:hunter22 h",
        "curl -H 'Authorization: Bearer hunter22' h",
        "curl 'https://h/?a=true&b=hunter22'",
    ] {
        let mut known = known(&[]);
        known.remember(command);
        let line = redact_line("ada: hunter22 is not true", &known);
        assert_eq!(line, "ada: [secret] is not true", "{command}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..regent_testing::seeded(66) })]

    #[test]
    fn a_secret_is_found_in_every_place(secret in "[a-zA-Z0-9_.-]{3}SECRE7[a-zA-Z0-9_.-]{0,9}") {
        for place in PLACES {
            let clean = redact(&place.replace('§', &secret));
            prop_assert!(!clean.contains("SECRE7"), "{}", clean);
        }
    }

    #[test]
    fn any_text_is_redacted(parts in proptest::collection::vec(r#"token|://|-u |[ =:@?"'\\$é\n]|\PC"#, 0..200)) {
        let text = parts.concat();
        prop_assert!(redact(&text).lines().count() <= text.lines().count());
        redact_tail(text.as_bytes(), 50);
    }
}
