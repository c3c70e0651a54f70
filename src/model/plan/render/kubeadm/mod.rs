//! kubeadm's configuration files (`kubeadm.k8s.io/v1beta4`).

mod components;
mod config;
mod document;
mod encryption;
mod secrets;
mod volumes;

pub use components::KUBELET_TIMERS;
pub use config::{
    ASIDE, DISCOVERY, configuration, discovery, etcd_member, init, init_with_staged_certificates,
    join, restored, sans, upgrade_arguments,
};
pub use encryption::{
    SECRETS_KEY, SecretsKey, encryption, encryption_keys, encryption_with_new_key,
};
pub use secrets::{CertificateKey, InitSecrets, JoinSecrets, Token, TokenError};
