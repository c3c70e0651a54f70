//! Finds flags and patches that can work on one node only, although every node of a role gets them. Pure.

use std::net::IpAddr;

use regent_infra::site::SkippableCheck;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_model::url;

use super::{Concern, Obstacle};

/// A flag of a component, from `extraArgs` or from a patch.
#[derive(Debug)]
pub(super) struct Setting<'a> {
    /// The component's key in `extraArgs`.
    pub(super) component: &'static str,
    /// Where the user wrote it.
    pub(super) origin: String,
    pub(super) flag: &'a str,
    pub(super) value: &'a str,
}

impl Setting<'_> {
    /// Whether the component runs on the node.
    pub(super) fn runs_on(&self, node: &NodePlan) -> bool {
        match self.component {
            "etcd" => node.has_member(),
            "kubelet" => node.joins(),
            _ => node.role == NodeRole::ControlPlane,
        }
    }
}

/// The flags in `extraArgs`.
pub(super) fn extra_args(plan: &Plan) -> Vec<Setting<'_>> {
    let components = plan.extra_args.components().into_iter();
    let settings = components.flat_map(|(component, _, flags)| {
        flags.iter().map(move |(flag, value)| Setting {
            component,
            origin: format!("`kubeadm.extraArgs.{component}.{flag}`"),
            flag,
            value,
        })
    });
    settings.collect()
}

/// The patches of a component.
pub(super) fn patches<'a>(
    plan: &'a Plan,
    component: &str,
) -> impl Iterator<Item = &'a (String, String)> {
    let components = plan.extra_args.components().into_iter();
    let program = components
        .filter(|(key, ..)| *key == component)
        .map(|(_, it, _)| it)
        .next();
    let patches = plan.patches.iter();
    patches.filter(move |(file, _)| program.is_some_and(|it| file.starts_with(it)))
}

/// The `--flag=value` words in patches of static pods, and the `key: value` pairs in patches of kubelet's configuration.
fn in_patches(plan: &Plan) -> Vec<Setting<'_>> {
    let mut settings = Vec::new();
    for (component, ..) in plan.extra_args.components() {
        for (file, text) in patches(plan, component) {
            let lines = text
                .lines()
                .filter(|line| !line.trim_start().starts_with('#'));
            let pairs: Vec<_> = match component {
                "kubelet" => lines
                    .flat_map(|it| it.split(','))
                    .filter_map(|it| it.split_once(':'))
                    .collect(),
                _ => {
                    let words = lines.flat_map(|it| it.split([' ', '"', '\'']));
                    words
                        .filter_map(|it| it.split_once("--")?.1.split_once('='))
                        .collect()
                }
            };
            let bare = |text| str::trim_matches(text, [' ', '"', '\'', '{', '}', ',']);
            settings.extend(pairs.into_iter().map(|(flag, value)| Setting {
                component,
                origin: format!("`{}` in the patch {file}", bare(flag)),
                flag: bare(flag),
                value: bare(value),
            }));
        }
    }
    settings
}

/// Checks the settings that the `created` nodes would get.
pub(super) fn check(plan: &Plan, created: &[&NodePlan]) -> Vec<Obstacle> {
    let settings = extra_args(plan).into_iter().chain(in_patches(plan));
    settings
        .filter_map(|it| obstacle(plan, created, &it))
        .collect()
}

fn obstacle(plan: &Plan, created: &[&NodePlan], setting: &Setting<'_>) -> Option<Obstacle> {
    let created = created.iter().filter(|node| setting.runs_on(node));
    let (flag, origin) = (
        setting.flag.to_lowercase().replace('-', ""),
        &setting.origin,
    );
    let names = |nodes: Vec<&&NodePlan>| {
        let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let (problem, fix) = if flag.starts_with("listen")
        || flag.ends_with("bindaddress")
        || flag == "address"
    {
        let mut addresses = setting.value.split(',').filter_map(host_address);
        let address = addresses.find(|it| !it.is_loopback() && !it.is_unspecified())?;
        // A host node of an adopted cluster gets its own address in place of a peer's.
        let is_adapted =
            setting.component != "kubelet" && plan.adopted().any(|peer| address == peer.address);
        let lacks =
            |node: &&&NodePlan| address != node.address && !(is_adapted && node.kind().is_host());
        let others = names(created.filter(lacks).collect())?;
        (
            format!("{origin} listens on {address}, which is not an address of {others}"),
            "every node gets the same value: use 0.0.0.0 or 127.0.0.1",
        )
    } else if matches!(&*flag, "providerid" | "podcidr") && !setting.value.is_empty() {
        plan.nodes
            .iter()
            .filter(|node| setting.runs_on(node))
            .nth(1)?;
        let others = names(created.collect())?;
        (
            format!(
                "{origin} must differ between nodes, and {others} would get the same value as the rest"
            ),
            "remove it from cluster.yaml",
        )
    } else {
        return None;
    };
    let concern = Concern::Skippable(SkippableCheck::Flags);
    Some(Obstacle::new(concern, None, problem, fix))
}

/// The IP address in `ADDRESS`, `ADDRESS:PORT` or a URL.
fn host_address(value: &str) -> Option<IpAddr> {
    let in_url = || url::host(&url::parse_server(value)?).parse().ok();
    value.trim().parse().ok().or_else(in_url)
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    fn problems(plan: &Plan) -> Vec<String> {
        let created: Vec<_> = plan.nodes.iter().collect();
        let obstacles = check(plan, &created).into_iter();
        obstacles.map(|it| it.refusal.problem).collect()
    }

    fn with_flag(control_plane: u8, flag: &str, value: &str) -> Plan {
        planned(|spec| {
            spec.control_plane.count = control_plane;
            spec.kubeadm
                .extra_args
                .etcd
                .insert(flag.to_owned(), value.to_owned());
        })
    }

    #[test]
    fn an_address_must_be_the_node_s_own() {
        let flag = "listen-metrics-urls";
        let m1 = with_flag(1, "v", "2")
            .control_plane()
            .next()
            .unwrap()
            .address;
        let own = format!("http://127.0.0.1:2381,http://{m1}:2381");
        assert_eq!(problems(&with_flag(1, flag, &own)), [""; 0]);
        assert_eq!(
            problems(&with_flag(3, flag, &own)),
            [format!(
                "`kubeadm.extraArgs.etcd.{flag}` listens on {m1}, which is not an address of m2, m3"
            )]
        );
        for harmless in [
            "http://0.0.0.0:2381",
            "http://[::]:2381",
            "http://localhost:2381",
        ] {
            assert_eq!(problems(&with_flag(3, flag, harmless)), [""; 0]);
        }
        assert_eq!(problems(&with_flag(3, "discovery-proxy", &own)), [""; 0]);
    }

    #[test]
    fn patches_are_checked_too() {
        for (file, text, found) in [
            (
                "kube-scheduler+json.yaml",
                "- {op: add, path: /x, value: --bind-address=192.0.2.1}",
                1,
            ),
            (
                "etcd.json",
                r#"{"command": ["--listen-metrics-urls=http://192.0.2.1:2381"]}"#,
                1,
            ),
            (
                "etcd.yaml",
                "# --listen-metrics-urls=http://192.0.2.1:2381",
                0,
            ),
            (
                "kubeletconfiguration.yaml",
                "maxPods: 50\nhealthzBindAddress: \"192.0.2.1\"\n",
                1,
            ),
            (
                "kubeletconfiguration.yaml",
                "providerID: aws:///eu-west-1a/i-0\n",
                1,
            ),
            ("kubeletconfiguration.yaml", "address: 0.0.0.0\n", 0),
        ] {
            let mut plan = planned(|_| {});
            plan.patches = vec![(file.to_owned(), text.to_owned())];
            assert_eq!(problems(&plan).len(), found, "{text}");
        }
    }
}
