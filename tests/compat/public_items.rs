//! Every public item of the released library, by its path. A renamed or moved item must keep its old path as a re-export.

#![expect(unused_imports, reason = "the imports are the test")]

mod adopt {
    use regent::adopt::{AdoptError, Cluster, Description, Inventory, InventoryError, find, look};
}

mod availability {
    use regent::availability::{Seen, examine, look};
}

mod beside {
    use regent::beside::{BesideError, Mistake, read};
}

mod cli_args {
    use regent::cli::args::{Cli, Command, Global};
}

mod cli_context {
    use regent::cli::context::Context;
}

mod cli_failure {
    use regent::cli::failure::{Failure, Kind, Outcome};
}

mod cli_interrupt {
    use regent::cli::interrupt::{leave, listen};
}

mod cli_run {
    use regent::cli::run::run;
}

mod cli_show {
    use regent::cli::show::{Face, Show, duration, line};
}

mod cluster_file {
    use regent::cluster_file::{ClusterFile, ClusterFileError, Head, head};
}

mod derive {
    use regent::derive::{Beside, NoTwin, plan, twin, twin_name};
}

mod etcd {
    use regent::etcd::{
        Client, Consistency, EtcdError, Identity, KeyValue, Member, MemberList, MemberStatus,
        PEER_PORT, PORT, below, client_address, peer_url,
    };
}

mod event {
    use regent::event::{Event, Events, chain, mebibytes, plain};
}

mod fault {
    use regent::fault::{
        Component, Fault, FaultError, Impairment, Reach, inject, missing, revert, reverted, seen,
        set_clock, strength, strength_within,
    };
}

mod file {
    use regent::file::ReadError;
}

mod image {
    use regent::image::{
        DATABASES, ImageError, Lock, LockError, LockedGo, LockedPackage, MachineImage,
        MachineParts, NewVersionError, NodeImage, Parts, Problem, Purpose, ResolveError,
        add_version, link_tree, names, parts, realise, realise_kernel, references, resolve, retain,
    };
}

mod kubernetes {
    use regent::kubernetes::{
        Access, Borne, Fate, Founded, Hosted, Kubernetes, KubernetesError, Lease, Leaving, Named,
        NodeStatus, PodStatus, RemovedApi, Rollout, Told, addressed, authority, brings_network,
        certificate_ended, examine, patiently, server, trusted, whole,
    };
}

mod lab {
    use regent::lab::{
        ActiveFault, Lab, LabError, LabPaths, Lent, LockFile, NodeKeys, Operation, Record,
        RemoteError, Secrets, Snapshot,
    };
}

mod lab_residue {
    use regent::lab::residue::Snapshot;
}

mod machine {
    use regent::machine::{
        Finding, Guests, State, TRIAL, accelerator, emulation_doubt, examine, for_labs,
        for_machines, guests, overlay, set_umask, try_guest,
    };
}

mod name {
    use regent::name::{ClusterName, LabId, NameError, NodeName, SnapshotName};
}

mod node {
    use regent::node::{
        Command, CommandError, CommandFailure, KeyPair, Node, NodeError, NodeFile, Output, sending,
    };
}

mod ops {
    use regent::ops::{
        Hold, Opened, OpsError, Report, check, enter, kept_image, open, put_back, report, resume,
        retain, save,
    };
}

mod plan {
    use regent::plan::{
        BackupPlan, CONTROL_PLANE, Change, ENCRYPTION, ENDPOINT, EtcdClient, ExistingEtcd,
        ImageArchive, KUBERNETES, MacAddress, NetworkPlan, NodePlan, NodeRole, PATCHES, Plan,
        PlannedFile, Reach, Read, Uuid, difference, is_kubeadms, is_plain, is_written, summary,
    };
}

mod preflight {
    use regent::preflight::{
        DescribeError, Interface, LookError, Machine, Peer, Seen, answers, describe, examine, fix,
        is_taken, lets_in, look, look_at_nodes, obstacles,
    };
}

mod program {
    use regent::program::complete_path;
}

mod provider {
    use regent::provider::{
        Answer, Boot, DomainChange, DomainState, Fault, NodeMedia, Provider, ProviderError,
        SLOW_DISK, Strength, connect, examine_host,
    };
}

mod recipe {
    use regent::recipe::{
        ADMINISTRATORS, Accepted, Action, Api, ApiSeen, Authorities, Backup, BackupError, Backups,
        Check, Defragmented, Endpoint, Etcd, Expiry, Guest, Inside, Kubeadm, Kubeconfig, Link,
        Next, NodeStatus, OpenedBackup, Outcome, Patience, Preview, RecipeError, Refusal, Restored,
        Rotated, RunSoFar, Signed, Stage, Status, Survivor, World, adopt, back_up, busiest_server,
        check_reachable, check_whole, defragment, endpoint_holders, examine_disks, give_image,
        health, kubeconfig, member, next, observe, part_secrets, preview, preview_restore, replace,
        restore, rotate_authorities, rotate_secrets_key, rotate_service_account_key, servers_up,
        status, steps, unreachable, up,
    };
}

mod render {
    use regent::render::{FilesError, files};
}

mod render_backup {
    use regent::render::backup::{
        ABOUT, ETCD, FILES, FILES_OF_KUBEADM, ID, RECORD, REGISTRIES, SNAPSHOT, SUMS, TIMER, pack,
        script, service, timer,
    };
}

mod render_cni {
    use regent::render::cni::conflist;
}

mod render_haproxy {
    use regent::render::haproxy::{ADMIN_SOCKET, CLUSTER_CA, config};
}

mod render_keepalived {
    use regent::render::keepalived::{INTERFACE, config};
}

mod render_kubeadm {
    use regent::render::kubeadm::{
        ASIDE, CertificateKey, DISCOVERY, InitSecrets, JoinSecrets, SECRETS_KEY, SecretsKey, Token,
        TokenError, aside, configuration, discovery, encryption, encryption_anew, encryption_keys,
        etcd_member, init, join, restored, sans, upgrade_arguments,
    };
}

mod render_kubelet {
    use regent::render::kubelet::{FILES, config, environment, runtime};
}

mod render_libvirt {
    use regent::render::libvirt::{
        Accelerator, CONSOLE, CREDENTIALS, DATA_DIRECTORIES, DISK, DISK_TARGET, Link, Machine,
        MachineFiles, Owner, TAG, accelerator, interfaces, lxc_domain, network, network_tag,
        qemu_domain, qemu_link, qemu_owner, tag, trial_domain,
    };
}

mod render_libvirt_volume {
    use regent::render::libvirt::volume::{
        DIRECTORY, POOL, POOL_UUID, is_of_cluster, of_domain, overlay_volume, path, pool,
        pool_uuid, raw_volume,
    };
}

mod render_network {
    use regent::render::network::{ENDPOINT_SYSCTL, ROUTES, hosts, interface, resolver, routes};
}

mod site {
    use regent::site::{Site, SiteError};
}

mod spec {
    use regent::spec::{
        ApiVersion, BackupSpec, BalancerNodes, Budgets, CertificateMode, ClusterSpec, Connect,
        Consent, ControlPlaneSpec, Destination, Diagnostic, Diagnostics, Driver, DriverChoice,
        DriverDecision, EncryptionSpec, Endpoint, EndpointName, EtcdEndpoint, EtcdSpec,
        ExternalEtcdSpec, ExtraArgs, HypervisorSpec, Jump, KubeadmSpec, KubernetesVersion, Limit,
        LoadBalancerSpec, Loaded, MAX_BYTES, Machine, MachineAddress, MachineSpec, Memory,
        NetworkSpec, Overrides, Period, PodNetwork, RELOAD_FLAG, Recipient, RemoteUri,
        SECRETS_FLAG, SecretsCipher, Severity, SshSpec, TEMPLATE, Taint, Tuning, UpgradeSpec,
        UpgradeStrategy, ValueError, Versions, WorkerSpec, json_schema, load, load_with,
        reference_markdown, text,
    };
}

mod spec_layout {
    use regent::spec::layout::{
        API_PORT, DNS_DOMAIN, FIRST_CONTROL_PLANE_HOST, FIRST_CONTROL_PLANE_SUBNET,
        FIRST_ETCD_HOST, FIRST_LOAD_BALANCER_HOST, FIRST_WORKER_HOST, FIRST_WORKER_SUBNET,
        GATEWAY_HOST, VIRTUAL_IP_HOST,
    };
}

mod store {
    use regent::store::{
        Build, BuildError, Builder, Checked, Collected, Derivation, Download, Encoding, FetchError,
        FileError, Finding, Lane, Mirrors, Registration, Sandboxed, Sha256, Sha256Error,
        Sha256Writer, Store, StoreError, StorePath, StorePathError, Tool, Tree, is_offered,
        normalise,
    };
}

mod verify {
    use regent::verify::{
        Answers, ApiError, Balancing, Baseline, BaselineError, Beside, Budget, BudgetCheck, Cell,
        Clock, Comparison, DEFAULT_MATRIX, Degraded, Delivery, Dependency, Difference,
        EndpointError, EtcdError, Evidence, EvidenceError, Fate, Fault, FaultRecord, Figure,
        Figures, Grade, HealingReport, History, How, Interruption, Kept, KubeconfigError, Latency,
        Lateness, Ledger, LeftError, Load, Matrix, MatrixError, Moment, Observation, Occurrence,
        Operation, OperationRecord, Outage, Outcome, Percentile, Phase, Phases, PodState, Probe,
        ProbeReport, Probed, ProbesError, Proof, Question, Recovery, RegistersReport, Ruling,
        RunRecord, SETTLING, SLOW, Sample, Scenario, Seen, Series, ServerState, Shard, Stored,
        Subject, TWINS_MATRIX, Target, Tester, TwoMembers, UnknownOutcome, Verdict, VerifyError,
        WatchReport, Watched, Window, Workload, Worse, Write, answers, await_preconditions,
        calibration_ms, checked_hold, compare, compare_matrices, compared, degraded, during,
        evaluate, fate, goes_on, headline, is_bearable, judge, lasting_rate_hz, latency, lateness,
        ledger, longest_gap, longest_hang, longest_pause, outage, probe, recovery, registers,
        reopen, run, run_name, series, serve, summary, watch, watch_samples, went_through,
    };
}

mod xml {
    use regent::xml::{XmlError, from_str, to_string};
}

mod yaml {
    use regent::yaml::{
        Document, Error, Node, NotYaml, SyntaxError, Value, documents, from_str, join, parse,
        sections, to_string,
    };
}
