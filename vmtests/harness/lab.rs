//! A lab that scenarios drive through the `regent` binary.

use std::cell::Cell;
use std::fs;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::{LabPaths, Snapshot};

use crate::harness::check::{Result, eventually, expect};
use crate::harness::mirror::Mirror;
use crate::harness::outside::{self, Outside, Side};
use crate::harness::regent::{FAILED, Regent, as_user};
use crate::harness::state::State;
use crate::harness::workspace::Workspace;
use crate::runner::journey::Fixture;

/// The snapshot from which independent steps start, and the file that goes with it.
const SAVED: &str = "fixture";

/// The lines of `cluster.yaml` for this many control-plane nodes and workers.
pub fn nodes(control_plane: u8, workers: u8) -> String {
    format!("controlPlane: {{count: {control_plane}}}\nworkers: {{count: {workers}}}\n")
}

/// For a lab whose endpoint a step stops, or that must stay small.
pub const ONE_BALANCER: &str = "loadBalancer: {count: 1}\n";

pub struct Lab {
    name: String,
    home: Utf8PathBuf,
    state: State,
    workspace: Workspace,
    /// The directory of the [`Outside`] on whose host regent runs.
    outside: Option<Utf8PathBuf>,
    mirror: Option<Mirror>,
    is_spent: Cell<bool>,
}

impl Lab {
    /// Prepares a lab with the journey's name. It has no file yet.
    pub fn new(workspace: &Workspace) -> Result<Self> {
        Self::numbered(workspace, 1, workspace.name().to_owned())
    }

    /// Prepares a journey's second lab, which has a state directory of its own.
    pub fn second(workspace: &Workspace) -> Result<Self> {
        Self::numbered(workspace, 2, format!("{}-2", workspace.name()))
    }

    fn numbered(workspace: &Workspace, number: u8, name: String) -> Result<Self> {
        let (home, state) = workspace.directories(number)?;
        Ok(Self {
            name,
            home,
            state: State::at(&state)?,
            workspace: workspace.clone(),
            outside: None,
            mirror: None,
            is_spent: Cell::new(false),
        })
    }

    /// Makes regent run on a simulated host, which reaches nothing but its outside.
    pub fn on(mut self, outside: &Outside) -> Self {
        self.outside = Some(outside.directory().to_owned());
        self
    }

    /// Makes regent download these releases of Kubernetes from a mirror, instead of building them.
    pub fn with_mirror(mut self, versions: &[&str]) -> Result<Self> {
        self.mirror = Some(Mirror::start(versions)?);
        Ok(self)
    }

    /// Writes `cluster.yaml` with these keys, and runs `up`.
    pub fn up(self, keys: &str) -> Result<Self> {
        self.workspace.once(&format!("up-{}", self.name), || {
            self.write(keys)?;
            self.run_for_hours("up")
        })?;
        Ok(self)
    }

    /// Writes a `cluster.yaml` for containers, with the lab's name and these keys.
    pub fn write(&self, keys: &str) -> Result {
        let login = self.mirror.as_ref().map(Mirror::login).unwrap_or_default();
        let head = format!(
            "apiVersion: regent/v1\nname: {}\nhypervisor: {{driver: lxc}}\n",
            self.name
        );
        self.put("cluster.yaml", format!("{head}{login}{keys}"))
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub const fn workspace(&self) -> &Workspace {
        &self.workspace
    }

    pub fn paths(&self) -> Result<LabPaths> {
        Ok(LabPaths::new(self.state.path(), &self.name.parse()?))
    }

    /// Has the next independent step start from the snapshot, which is quicker than undoing a change.
    pub fn mark_as_spent(&self) {
        self.is_spent.set(true);
    }

    /// Fails if a twin of the cluster still exists.
    pub fn has_no_twin(&self) -> Result {
        self.refuses("--twin status", FAILED, &["no lab"]).map(drop)
    }

    /// Returns a field of a node in `status`.
    pub fn status_of(&self, node: &str, field: &str) -> Result<serde_json::Value> {
        let status = self.status()?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        Ok(nodes.find(|it| it["name"] == node).ok_or("no such node")?[field].clone())
    }

    /// Returns the node of etcd's leader, if there is one now.
    pub fn current_leader(&self) -> Result<Option<String>> {
        let status = self.status()?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        let leader = nodes.find(|node| node["etcd"] == "leader");
        Ok(leader
            .and_then(|node| node["name"].as_str())
            .map(str::to_owned))
    }

    /// Waits until etcd has a leader, and returns its node.
    pub fn leader(&self) -> Result<String> {
        eventually(|| Ok(self.current_leader()?.ok_or("etcd has no leader")?))
    }

    /// Cuts the power of these nodes and deletes their disks.
    pub fn lose_disks(&self, nodes: &[&str]) -> Result {
        for node in nodes {
            self.run(&format!("node power-cut {node}"))?;
        }
        for node in nodes {
            fs::remove_dir_all(self.paths()?.node(&node.parse()?))?;
        }
        Ok(())
    }

    /// Deletes the snapshots and the cluster, and checks that nothing is left.
    pub fn down(&self) -> Result {
        let paths = self.paths()?;
        for snapshot in Snapshot::all(&paths).0 {
            Snapshot::remove(&paths, &snapshot.name)?;
        }
        self.run("down")?;
        // After a resume, the host's recorded state has the lab in it.
        match self.workspace.is_resumed() {
            true => expect(!paths.root().exists(), "no lab"),
            false => self.state.nothing_is_left(),
        }
    }
}

impl Regent for Lab {
    fn directory(&self) -> &Utf8Path {
        &self.home
    }

    fn program(&self, program: &str) -> Command {
        let mut command = match &self.outside {
            Some(directory) => outside::command(directory, Side::Host, program),
            None => Command::new(program),
        };
        command.envs(self.mirror.iter().flat_map(Mirror::environment));
        as_user(command, &self.home, self.state.path())
    }
}

impl Fixture for Lab {
    fn save(&mut self) -> Result {
        self.put(SAVED, self.text()?)?;
        self.run(&format!("snapshot save {SAVED}"))?;
        self.is_healthy()
    }

    /// A step that leaves the cluster unhealthy fails, not the next one.
    fn is_intact(&mut self) -> Result<bool> {
        let saved = fs::read_to_string(self.home.join(SAVED)).unwrap_or_default();
        if self.is_spent.take() || saved != self.text()? {
            return Ok(false);
        }
        self.is_healthy()?;
        self.is_unchanged().map(|()| true)
    }

    fn restore(&mut self) -> Result {
        self.is_spent.set(false);
        fs::copy(self.home.join(SAVED), self.file())?;
        self.run(&format!("snapshot restore {SAVED}")).map(drop)
    }

    fn works(&self) -> Result {
        self.works_if_it_exists()
    }

    fn keep(mut self) -> Result<bool> {
        drop(self.mirror.take());
        let is_kept = self.outside.is_none();
        if is_kept {
            println!(
                "        cd {} && REGENT_STATE={} regent status",
                self.home,
                self.state.path()
            );
            // Dropping it would delete the lab.
            std::mem::forget(self.state);
        }
        Ok(is_kept)
    }

    fn end(self) -> Result {
        self.down()
    }
}

/// A lab on a simulated host, which ends with it.
pub struct HostedLab {
    pub lab: Lab,
    pub outside: Outside,
}

impl HostedLab {
    /// Starts the host. The lab has no file yet.
    pub fn new(workspace: &Workspace) -> Result<Self> {
        // The image cache comes with egress, and a simulated host cannot download its sources.
        let builder = Lab::new(workspace)?;
        builder.write("imageCache: enabled\n")?;
        builder.run_for_hours("store build")?;
        let outside = Outside::new()?;
        Ok(Self {
            lab: builder.on(&outside),
            outside,
        })
    }

    pub fn up(self, keys: &str) -> Result<Self> {
        Ok(Self {
            lab: self.lab.up(keys)?,
            outside: self.outside,
        })
    }
}

impl Fixture for HostedLab {
    fn works(&self) -> Result {
        self.lab.works()
    }

    fn end(self) -> Result {
        self.lab.down()?;
        self.outside.end()
    }
}
