//! The paths that commit `97d9e291` added to the library. Do not adapt them to later changes.

#![expect(unused_imports, reason = "the imports are the test")]

mod config {
    use regent::config::{
        AddonsSpec, AddressRange, ApiVersion, Architecture, BackupSpec, BalancerNodes, BinaryCache,
        Budgets, CertificateMode, CheckOrigin, CheckSpec, ClusterSpec, Connect, Consent,
        ControlPlaneSpec, Destination, Diagnostic, Diagnostics, DownloadMirror, DownloadsSpec,
        Driver, DriverChoice, DriverDecision, EncryptionSpec, Endpoint, EndpointName, EtcdEndpoint,
        EtcdSpec, ExternalEtcdSpec, ExtraArgs, ExtraVolumes, FailureShare, HostPathType, HostPort,
        HttpUrl, HypervisorSpec, ImageCacheMode, Install, Ipv6Range, Jump, KubeProxyMode,
        KubeadmSpec, KubeconfigSpec, KubernetesVersion, LedgerSpec, Limit, LoadBalancerSpec,
        Loaded, MAX_BYTES, Machine, MachineAddress, MachineSpec, Memory, MountSpec, NetworkSpec,
        NodeFileSpec, NodeGroup, NodeLabels, Overrides, PackageSource, Period, PodNetwork,
        PortMapping, PortTarget, RELOAD_FLAG, Recipient, Registries, RegistryMirror, RegistrySpec,
        RegistryTls, RemoteUri, SECRETS_FLAG, SecretsCipher, ServiceBudgets, Severity, Source,
        SourceSettings, SshSpec, TEMPLATE, Taint, Tuning, UpgradeSpec, UpgradeStrategy, ValueError,
        VerifySpec, Versions, VolumeSpec, WorkerSpec, json_schema, load, load_with,
        reference_markdown, text,
    };
}

mod config_layout {
    use regent::config::layout::{
        API_PORT, DNS_DOMAIN, FIRST_CONTROL_PLANE_HOST, FIRST_CONTROL_PLANE_SUBNET,
        FIRST_ETCD_HOST, FIRST_LOAD_BALANCER_HOST, FIRST_WORKER_HOST, FIRST_WORKER_SUBNET,
        GATEWAY_HOST, VIRTUAL_IP_HOST,
    };
}

mod config_yaml {
    use regent::config::yaml::{
        Document, Error, Node, NotYaml, SyntaxError, Value, documents, from_str, join, parse,
        sections, to_string,
    };
}

mod plan {
    use regent::plan::{AccessPlan, AddonsPlan, CustomSettings, ImageCachePlan, Layout, Mount};
}

mod plan_derive {
    use regent::plan::derive::{NoTwin, ReferencedFiles, plan, twin, twin_name};
}

mod plan_render {
    use regent::plan::render::{FilesError, files};
}

mod plan_render_backup {
    use regent::plan::render::backup::{
        ABOUT, ETCD, FILES, FILES_OF_KUBEADM, ID, RECORD, REGISTRIES, SNAPSHOT, SUMS, TIMER, pack,
        script, service, timer,
    };
}

mod plan_render_cni {
    use regent::plan::render::cni::conflist;
}

mod plan_render_haproxy {
    use regent::plan::render::haproxy::{ADMIN_SOCKET, CLUSTER_CA, config};
}

mod plan_render_keepalived {
    use regent::plan::render::keepalived::{INTERFACE, config};
}

mod plan_render_kubeadm {
    use regent::plan::render::kubeadm::{
        ASIDE, CertificateKey, DISCOVERY, InitSecrets, JoinSecrets, SECRETS_KEY, SecretsKey, Token,
        TokenError, aside, configuration, discovery, encryption, encryption_anew, encryption_keys,
        etcd_member, init, join, restored, sans, upgrade_arguments,
    };
}

mod plan_render_kubelet {
    use regent::plan::render::kubelet::{FILES, config, environment, runtime};
}

mod plan_render_libvirt {
    use regent::plan::render::libvirt::{
        Accelerator, CONSOLE, CREDENTIALS, DATA_DIRECTORIES, DISK, DISK_TARGET, Link, Machine,
        MachineFiles, Owner, TAG, accelerator, interfaces, lxc_domain, network, network_tag,
        qemu_domain, qemu_link, qemu_owner, tag, trial_domain,
    };
}

mod plan_render_libvirt_volume {
    use regent::plan::render::libvirt::volume::{
        DIRECTORY, POOL, POOL_UUID, is_of_cluster, of_domain, overlay_volume, path, pool,
        pool_uuid, raw_volume,
    };
}

mod plan_render_network {
    use regent::plan::render::network::{
        ENDPOINT_SYSCTL, ROUTES, hosts, interface, resolver, routes,
    };
}

mod store {
    use regent::store::{BundleError, DownloadError, ImageCacheError};
}

mod store_image {
    use regent::store::image::{
        DATABASES, ImageError, Lock, LockError, LockedGo, LockedPackage, MachineImage,
        MachineParts, NewVersionError, NodeImage, Parts, Problem, Purpose, ResolveError,
        add_version, link_tree, names, parts, realise, realise_addons, realise_client_go_probe,
        realise_kernel, references, resolve, retain,
    };
}

mod store_oci {
    use regent::store::oci::{
        Client, Credentials, Descriptor, Digest, Endpoint, INDEX, Image, MANIFEST, Manifest,
        OciError, Platform, Progress, Reference, credentials, endpoints,
    };
}

mod clients_etcd {
    use regent::clients::etcd::{
        Client, Consistency, EtcdError, Identity, KeyValue, Member, MemberList, MemberStatus,
        PEER_PORT, PORT, below, client_address, peer_url,
    };
}

mod clients_kubernetes {
    use regent::clients::kubernetes::{
        Access, Fate, Founded, HostedPod, KubeadmSettings, Kubernetes, KubernetesError,
        LabelsAndTaints, Lease, Leaving, Named, NodeStatus, PodStatus, RemovedApi, Rollout,
        addressed, authority, brings_network, certificate_ended, examine, patiently, server,
        trusted, whole,
    };
}

mod infra_fault {
    use regent::infra::fault::{
        Component, Fault, FaultError, Impairment, Reach, inject, missing, revert, reverted, seen,
        set_clock, strength, strength_within,
    };
}

mod infra_host_checks {
    use regent::infra::host_checks::{
        Finding, Guests, State, TRIAL, accelerator, emulation_doubt, examine, for_labs,
        for_machines, guests, overlay, set_umask, try_guest,
    };
}

mod infra_lab {
    use regent::infra::lab::{
        AccessError, AccessStatus, ActiveFault, ContextStatus, Lab, LabError, LabPaths, Lent,
        LockFile, NodeKeys, Operation, PortStatus, Record, RemoteError, Secrets, Snapshot,
    };
}

mod infra_lab_residue {
    use regent::infra::lab::residue::Snapshot;
}

mod infra_node {
    use regent::infra::node::{
        Command, CommandError, CommandFailure, KeyPair, Node, NodeError, NodeFile, Output, sending,
    };
}

mod infra_provider {
    use regent::infra::provider::{
        Answer, Boot, DomainChange, DomainState, Fault, Installation, NodeMedia, Provider,
        ProviderError, SLOW_DISK, Strength, connect, examine_host,
    };
}

mod infra_server_checks {
    use regent::infra::server_checks::{
        DescribeError, Interface, LookError, Machine, Peer, Seen, answers, describe, examine, fix,
        is_taken, lets_in, look, look_at_nodes, obstacles,
    };
}

mod infra_site {
    use regent::infra::site::{Overrides, Site, SiteError, SkippableCheck};
}

mod reconcile {
    use regent::reconcile::{
        ADMINISTRATORS, Action, Api, ApiObservation, Authorities, Backup, BackupError, Backups,
        Check, Defragmented, Endpoint, Etcd, Expiry, Inside, InstalledAddon, Kubeadm, Kubeconfig,
        Link, Next, NodeObservation, NodeStatus, ObserveTimeouts, ObservedState, OpenedBackup,
        Outcome, Preview, ReconcileError, ReconcileProgress, Refusal, Restored, Rotated, Signed,
        Stage, Status, Survivor, UpOptions, adopt, back_up, busiest_server, check_reachable,
        check_whole, defragment, endpoint_holders, examine_disks, give_image, health, kubeconfig,
        member, next, observe, part_secrets, preview, preview_restore, replace, restore,
        rotate_authorities, rotate_secrets_key, rotate_service_account_key, servers_up, status,
        steps, unreachable, up,
    };
}

mod verify {
    use regent::verify::{
        CheckFigures, CheckLedger, CheckReport, ClientGoFigure, ClientGoReport, ContainerRestarts,
        LeaseImpact, ObjectCounts, ObjectTarget, Period, PodMove, ReasonKind, Regression,
        ServiceImpact, StuckCause, StuckVolume, WorkloadBudgetCheck, WorkloadBudgets,
        WorkloadImpact,
    };
}

mod verify_availability {
    use regent::verify::availability::{Seen, examine, look};
}

mod program {
    use regent::program::declare_regent;
}
