//! kubeadm's configuration files (`kubeadm.k8s.io/v1beta4`).

mod components;
mod config;
mod document;
mod encryption;
mod secrets;
mod volumes;

pub use components::KUBELET_TIMERS;
pub use config::{
    ASIDE, DISCOVERY, aside, configuration, discovery, etcd_member, init, join, restored, sans,
    upgrade_arguments,
};
pub use encryption::{SECRETS_KEY, SecretsKey, encryption, encryption_anew, encryption_keys};
pub use secrets::{CertificateKey, InitSecrets, JoinSecrets, Token, TokenError};
