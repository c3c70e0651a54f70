//! Blocking libvirt calls, whose errors name the operation and its object.

use std::sync::mpsc;
use std::time::Duration;

use regent_model::name::{LabId, NodeName};
use regent_model::plan::render::libvirt as render;
use virt::connect::Connect;
use virt::domain::{Domain, DomainState as State};
use virt::error::{Error, ErrorNumber};

use super::closing::Connection;
use super::{DomainState, ProviderError, Result, events, throttle};
use crate::lab::{LabLocation, RemoteHost};

/// A connection. libvirt's are safe to use from several threads at once.
#[derive(Debug)]
pub(super) struct Libvirt {
    pub(super) connect: Connection,
    /// The remote host, if any.
    host: Option<String>,
}

/// The keepalive interval in seconds, and the count, for a remote host. They match those of SSH.
const REMOTE_KEEPALIVE: (i32, u32) = (5, 3);

/// The same for a local daemon, which may be very busy.
const LOCAL_KEEPALIVE: (i32, u32) = (10, 6);

/// Connecting takes milliseconds, so a daemon that exceeds this is hung. libvirt itself would wait forever.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to try suspending a domain.
const SUSPEND_ATTEMPTS: u32 = 10;

/// The pause after a failed suspend, multiplied by the number of attempts so far.
const SUSPEND_BACKOFF: Duration = Duration::from_millis(100);

impl Libvirt {
    /// Connects to a lab's libvirt.
    pub(super) fn at(place: &LabLocation) -> Result<Self> {
        match place.route.host() {
            None => Self::open(&place.uri),
            Some(host) => Self::open_remote(host),
        }
    }

    /// Connects to a remote host's libvirt.
    pub(super) fn open_remote(host: &RemoteHost) -> Result<Self> {
        let uri = host.uri();
        let mut libvirt = Self::open(&host.libvirt_uri()).map_err(|error| match error {
            // Show the user's URI, not the forwarded socket.
            ProviderError::Connect { code, message, .. } => ProviderError::Connect {
                uri: uri.to_string(),
                code,
                message,
            },
            other => other,
        })?;
        libvirt.host = Some(uri.host().to_owned());
        let (interval, times) = REMOTE_KEEPALIVE;
        libvirt
            .connect
            .set_keep_alive(interval, times)
            .map_err(refused("enabling keepalives for", uri.host()))?;
        Ok(libvirt)
    }

    pub(super) fn open(uri: &str) -> Result<Self> {
        let failed = |error: Error| ProviderError::Connect {
            uri: uri.to_owned(),
            code: error.code().to_raw(),
            message: error.message().to_owned(),
        };
        events::start().map_err(failed)?;
        let (sender, opened) = mpsc::channel();
        let address = uri.to_owned();
        // After a timeout, the thread closes the connection that it opens.
        std::thread::spawn(move || sender.send(Connect::open(Some(&address))).is_ok());
        let silent = |_| ProviderError::Silent {
            doing: "connecting",
            waited: CONNECT_TIMEOUT,
        };
        let opened = opened.recv_timeout(CONNECT_TIMEOUT).map_err(silent)?;
        let connect = opened.map_err(failed)?;
        // Drivers without a daemon, such as the test driver, neither support nor need keepalives.
        let _ = connect.set_keep_alive(LOCAL_KEEPALIVE.0, LOCAL_KEEPALIVE.1);
        Ok(Self {
            connect: Connection::new(connect),
            host: None,
        })
    }

    /// Calls `sink` for every lifecycle event of any domain from now on.
    pub(super) fn listen(&self, sink: events::Sink) -> Result<()> {
        let listening = self.connect.listen(sink);
        listening.map_err(refused("listening to", "the domains"))
    }

    /// Defines the domain; its definition is replaced if it is there already, for the next start.
    pub(super) fn define(&self, name: &str, document: &str) -> Result<()> {
        self.connect
            .define_domain_xml(document)
            .map(drop)
            .map_err(refused("defining", name))
    }

    /// Returns the domain's state.
    pub(super) fn state(&self, name: &str) -> Result<DomainState> {
        match self.domain(name)? {
            Some(domain) => state(&domain, name),
            None => Ok(DomainState::Undefined),
        }
    }

    /// Returns the owner in the domain's tag; `None` if there is no domain or no tag.
    pub(super) fn owner(&self, name: &str) -> Result<Option<render::Owner>> {
        let Some(domain) = self.domain(name)? else {
            return Ok(None);
        };
        Ok(render::tag(&document(&domain, name)?))
    }

    /// Returns the host's ends of the running domain's interfaces.
    pub(super) fn interfaces(&self, name: &str) -> Result<Vec<String>> {
        let domain = self.existing(name, "looking for")?;
        render::interfaces(&document(&domain, name)?).map_err(ProviderError::xml("reading", name))
    }

    /// Returns the domain's accelerator; `None` for a container.
    pub(super) fn accelerator(&self, name: &str) -> Result<Option<render::Accelerator>> {
        let Some(domain) = self.domain(name)? else {
            return Ok(None);
        };
        render::accelerator(&document(&domain, name)?).map_err(ProviderError::xml("reading", name))
    }

    /// Returns the node, name and state of each domain with the lab's tag. Other domains may disappear between two
    /// calls.
    pub(super) fn of_lab(&self, lab: &LabId) -> Result<Vec<(NodeName, String, DomainState)>> {
        let mut found = Vec::new();
        let failed = refused("listing the domains of lab", lab.as_str());
        for domain in self.connect.list_all_domains(0).map_err(failed)? {
            let name = domain
                .name()
                .map_err(refused("reading a domain of lab", lab.as_str()))?;
            let described = absent(domain.xml_desc(0), ErrorNumber::NoDomain);
            let Some(described) = described.map_err(refused("reading", &name))? else {
                continue;
            };
            if let Some(owner) = render::tag(&described)
                && owner.lab.as_ref() == Some(lab)
            {
                let state = state(&domain, &name)?;
                found.push((owner.node, name, state));
            }
        }
        found.sort();
        Ok(found)
    }

    /// Returns the names of all domains, including those of other owners.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        let failed = || refused("listing", "all domains");
        let domains = self.connect.list_all_domains(0).map_err(failed())?;
        let names = domains.iter().map(|domain| domain.name().map_err(failed()));
        names.collect()
    }

    /// Checks that QEMU is installed and offers this accelerator.
    pub(super) fn offers(&self, accelerator: render::Accelerator) -> Result<(), Error> {
        let kind = Some(accelerator.domain_type());
        self.connect
            .domain_capabilities(None, Some("x86_64"), Some("q35"), kind, 0)
            .map(drop)
    }

    /// The `+UID:+GID` that QEMU runs as, if libvirt reports it.
    pub(super) fn qemu_owner(&self) -> Result<Option<String>> {
        let name = self.host.as_deref().unwrap_or("this machine");
        let capabilities = self
            .connect
            .capabilities()
            .map_err(refused("reading the capabilities of", name))?;
        render::qemu_owner(&capabilities).map_err(ProviderError::xml("reading", name))
    }

    /// Starts the domain.
    pub(super) fn start(&self, name: &str) -> Result<()> {
        self.with(name, "starting", Domain::create)
    }

    /// Ends the domain at once, as far as libvirt can.
    pub(super) fn destroy(&self, name: &str) -> Result<()> {
        self.with(name, "destroying", Domain::destroy)
    }

    /// Undefines the domain. Saved memory needs a flag, without which libvirt refuses.
    pub(super) fn undefine(&self, name: &str) -> Result<()> {
        self.with(name, "undefining", |domain| {
            domain.undefine().or_else(|refused| {
                let memory = virt::sys::VIR_DOMAIN_UNDEFINE_MANAGED_SAVE;
                domain.undefine_flags(memory).map_err(|_| refused)
            })
        })
    }

    /// Whether a virtual machine has saved memory, from which its next start resumes.
    pub(super) fn has_memory(&self, name: &str) -> Result<bool> {
        let domain = self.domain(name)?;
        let saved = domain.map_or(Ok(false), |domain| domain.has_managed_save(0));
        saved.map_err(refused("reading the state of", name))
    }

    /// Presses the domain's power button.
    pub(super) fn shut_down(&self, name: &str) -> Result<()> {
        self.with(name, "shutting down", Domain::shutdown)
    }

    /// Presses the domain's reset button.
    pub(super) fn reset(&self, name: &str) -> Result<()> {
        self.with(name, "resetting", Domain::reset)
    }

    /// Updates the device of the running domain that this XML describes.
    pub(super) fn change_device(&self, name: &str, document: &str) -> Result<()> {
        self.with(name, "changing", |domain| {
            domain.update_device_flags(document, virt::sys::VIR_DOMAIN_AFFECT_LIVE)
        })
    }

    /// Limits the running domain's disk to this many requests per second; 0 removes the limit.
    pub(super) fn throttle(&self, name: &str, requests: u64) -> Result<()> {
        self.with(name, "throttling the disk of", |domain| {
            throttle::disk(domain, render::DISK_TARGET, requests)
        })
    }

    /// Suspends the domain. libvirt gives a container one second to freeze, and then thaws it (`lxcFreezeContainer` in
    /// `lxc_driver.c`). That fails if a threaded process is about to `exec`: it waits in the kernel for threads that
    /// are already frozen. So each retry waits longer, which lets those threads exit on a busy host.
    pub(super) fn suspend(&self, name: &str) -> Result<()> {
        let mut tries = 1..SUSPEND_ATTEMPTS;
        loop {
            match (self.with(name, "suspending", Domain::suspend), tries.next()) {
                (Err(ProviderError::Libvirt { code, .. }), Some(tried))
                    if code == virt::sys::VIR_ERR_OPERATION_FAILED =>
                {
                    std::thread::sleep(SUSPEND_BACKOFF * tried);
                }
                (result, _) => return result,
            }
        }
    }

    /// Resumes the domain.
    pub(super) fn resume(&self, name: &str) -> Result<()> {
        self.with(name, "resuming", Domain::resume)
    }

    /// Attributes a failed call to the lost connection, if the connection is dead.
    pub(super) fn explained(&self, error: ProviderError) -> ProviderError {
        match error {
            ProviderError::Libvirt {
                doing,
                name,
                message,
                ..
            } if !self.is_connected() => match self.host.clone() {
                None => ProviderError::DaemonDied {
                    doing,
                    name,
                    message,
                },
                Some(host) => ProviderError::Lost {
                    host,
                    doing,
                    name,
                    message,
                },
            },
            other => other,
        }
    }

    /// Whether libvirt answers. A connection that has just died still counts as alive, so this also makes a call that
    /// libvirt never refuses.
    fn is_connected(&self) -> bool {
        self.connect.is_alive().unwrap_or(false) && self.connect.lib_version().is_ok()
    }

    pub(super) fn with(
        &self,
        name: &str,
        doing: &'static str,
        act: impl FnOnce(&Domain) -> Result<(), Error>,
    ) -> Result<()> {
        act(&self.existing(name, doing)?).map_err(refused(doing, name))
    }

    fn existing(&self, name: &str, doing: &'static str) -> Result<Domain> {
        let found = self.connect.lookup_domain_by_name(name);
        found.map_err(refused(doing, name))
    }

    fn domain(&self, name: &str) -> Result<Option<Domain>> {
        absent(
            self.connect.lookup_domain_by_name(name),
            ErrorNumber::NoDomain,
        )
        .map_err(refused("looking for", name))
    }
}

fn document(domain: &Domain, name: &str) -> Result<String> {
    domain.xml_desc(0).map_err(refused("reading", name))
}

fn state(domain: &Domain, name: &str) -> Result<DomainState> {
    let (state, _reason) = domain
        .state()
        .map_err(refused("reading the state of", name))?;
    Ok(match state.known() {
        Some(State::Running | State::Blocked | State::Shutdown | State::PMSuspended) => {
            DomainState::Running
        }
        Some(State::Paused) => DomainState::Paused,
        Some(State::Shutoff | State::Crashed | State::NoState) => DomainState::Off,
        // `virt` reports this for a domain that disappeared between two calls.
        None => DomainState::Undefined,
    })
}

pub(super) fn absent<T>(found: Result<T, Error>, number: ErrorNumber) -> Result<Option<T>, Error> {
    match found {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.code() == number.into() => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) fn refused(doing: &'static str, name: &str) -> impl FnOnce(Error) -> ProviderError {
    let name = name.to_owned();
    move |error| ProviderError::Libvirt {
        doing,
        name,
        code: error.code().to_raw(),
        message: error.message().to_owned(),
    }
}
