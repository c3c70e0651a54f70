//! Runs jobs in one or two lanes. A scenario spends much of its time waiting, so two of them fit on two cores.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;

use regent_infra::lab::Lab;
use regent_model::plan::Plan;

use crate::harness::bare_lab::{Running, planned};
use crate::harness::check::Result;
use crate::harness::state::State;
use crate::harness::store;
use crate::harness::workspace::Workspace;

/// Runs the jobs in order. With `second_lane`, another lane takes jobs too, once all senders of that channel are dropped.
///
/// Each job gets its own thread, because a thread that has entered a lab's network namespace stays there.
pub fn run<J: Send>(
    jobs: Vec<J>,
    second_lane: Option<mpsc::Receiver<()>>,
    work: impl Fn(J) + Sync,
) -> Result {
    let jobs = Mutex::new(jobs.into_iter());
    let next = || jobs.lock().unwrap_or_else(PoisonError::into_inner).next();
    // Returns false if a job panicked or could not start. The jobs after it still run.
    let lane = || {
        let mut completed = true;
        while let Some(job) = next() {
            completed &= thread::scope(|scope| {
                let thread = thread::Builder::new().stack_size(Lab::STACK);
                let thread = thread.spawn_scoped(scope, || work(job));
                thread.is_ok_and(|thread| thread.join().is_ok())
            });
        }
        completed
    };
    let completed = thread::scope(|scope| {
        let second = second_lane.map(|start| {
            scope.spawn(move || {
                start.iter().for_each(drop);
                lane()
            })
        });
        lane() & second.is_none_or(|second| second.join().unwrap_or(false))
    });
    match completed {
        true => Ok(()),
        false => Err("a journey panicked or could not start, see above".into()),
    }
}

/// A lab with one idle container, which outlives both lanes.
///
/// Labs and racks share the host's inotify limit and its `machine` cgroups, and each resets them when it believes it is the
/// last user. The anchor keeps them in place, so one lane's cleanup cannot break the other lane.
pub struct Anchor {
    state: State,
    plan: Plan,
    /// Through it, the next run removes an anchor that a killed one has left.
    workspace: Workspace,
}

impl Anchor {
    /// Records the state of the host and starts the container.
    pub fn start() -> Result<Self> {
        let workspace = Workspace::open("anchor", false)?;
        let (state, plan) = (
            State::at(&workspace.directories(1)?.1)?,
            planned(workspace.name())?,
        );
        Running::start(state.path(), &plan, store::node_image()?)?.boot(&plan.nodes[0])?;
        Ok(Self {
            state,
            plan,
            workspace,
        })
    }

    /// Deletes the lab and checks the host, including the shared settings that scenarios cannot check next to other labs.
    pub fn end(self) -> Result {
        self.state.down(&self.plan)?;
        self.state.nothing_is_left()?;
        self.workspace.close()
    }
}

/// The machine that the lanes share.
pub static MACHINE: Machine = Machine::new();

/// A lock that running scenarios share, and that one of them can upgrade to have the processors to itself.
pub struct Machine {
    users: Mutex<Users>,
    changed: Condvar,
}

struct Users {
    /// Scenarios that have started and not ended.
    running: usize,
    /// How many of them have exclusive use, or wait for it.
    upgrading: usize,
    exclusive: bool,
}

/// Held while a scenario runs.
pub struct Share<'a>(&'a Machine);

/// Held while no other scenario works.
pub struct Exclusive<'a>(&'a Machine);

impl Machine {
    /// A machine on which nothing runs.
    pub const fn new() -> Self {
        Self {
            users: Mutex::new(Users {
                running: 0,
                upgrading: 0,
                exclusive: false,
            }),
            changed: Condvar::new(),
        }
    }

    /// Registers a scenario. Waits while another one has or wants exclusive use.
    pub fn share(&self) -> Share<'_> {
        self.wait_while(|users| users.upgrading > 0).running += 1;
        Share(self)
    }

    /// Waits until every other scenario has ended, or waits here too. Their own timeouts bound the wait.
    pub fn exclusive(&self) -> Exclusive<'_> {
        self.update(|users| users.upgrading += 1);
        let busy = |users: &mut Users| users.exclusive || users.running > users.upgrading;
        self.wait_while(busy).exclusive = true;
        Exclusive(self)
    }

    fn wait_while(&self, blocked: impl FnMut(&mut Users) -> bool) -> MutexGuard<'_, Users> {
        let users = self.users.lock().unwrap_or_else(PoisonError::into_inner);
        let users = self.changed.wait_while(users, blocked);
        users.unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut Users)) {
        change(&mut self.users.lock().unwrap_or_else(PoisonError::into_inner));
        self.changed.notify_all();
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.0.update(|users| users.running -= 1);
    }
}

impl Drop for Exclusive<'_> {
    fn drop(&mut self) {
        self.0.update(|users| {
            users.upgrading -= 1;
            users.exclusive = false;
        });
    }
}
