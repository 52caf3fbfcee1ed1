//! Runs many simulated peers on one thread. It picks at random which task runs next, and time jumps to the next moment
//! at which something is due. The same seed gives the same history, step by step, and the same [`Mark`].

use crate::chance::Chance;
use crate::clock::begin;
use async_trait::async_trait;
use cluster_component::ports::Clock;
use cluster_component::tasks::{LocalTask, Spawn, panic_message};
use cluster_types::Time;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use send_wrapper::SendWrapper;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// If tasks make this many steps while no time passes, they count as being in an endless loop.
const STEPS_AT_ONCE_MAX: u64 = 1_000_000;

/// The message of a panic that a simulation injects. It ends only its task, as in a runtime; any other panic fails the
/// test.
pub const INJECTED_PANIC: &str = "an injected panic";

/// The tasks of one peer, from a start to the next crash.
pub type Group = u64;

/// The scheduler. Cheap to clone.
#[derive(Clone)]
pub struct Scheduler(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    ready: Arc<Mutex<BTreeSet<u64>>>,
    chance: Chance,
}

#[derive(Default)]
struct State {
    now: Duration,
    next_id: u64,
    /// Timers have numbers of their own, which are no part of the mark: a `select!` of a library may poll its branches
    /// in random order, and so set a timer in one run and not in the next.
    next_timer: u64,
    /// How long the disk of a group takes at most, if it is slow.
    disk_delays: BTreeMap<Group, Duration>,
    tasks: BTreeMap<u64, Task>,
    due: BTreeMap<(Duration, u64), Waker>,
    mark: Mark,
}

struct Task {
    group: Group,
    name: &'static str,
    /// `None` while it runs.
    future: Option<(BoxFuture<'static, ()>, Waker)>,
}

/// Identifies a history: a hash of everything that happened, and on request the lines that were noted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    hash: u64,
    lines: Option<Vec<String>>,
}

impl Default for Mark {
    fn default() -> Self {
        Self { hash: 0xcbf2_9ce4_8422_2325, lines: None }
    }
}

impl Mark {
    fn note(&mut self, parts: &[u64], words: &str) {
        for part in parts.iter().copied().chain(words.bytes().map(u64::from)) {
            self.hash = (self.hash ^ part).wrapping_mul(0x0100_0000_01b3).rotate_left(29);
        }
    }

    /// The lines, if they were kept.
    #[must_use]
    pub fn lines(&self) -> &[String] {
        self.lines.as_deref().unwrap_or_default()
    }
}

impl fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduler").field("now", &self.now()).finish_non_exhaustive()
    }
}

struct TaskWaker {
    id: u64,
    ready: Arc<Mutex<BTreeSet<u64>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.lock().insert(self.id);
    }
}

impl Scheduler {
    /// Creates a scheduler without tasks.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let inner = Inner { state: Mutex::default(), ready: Arc::default(), chance: Chance::new(seed) };
        Self(Arc::new(inner))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// The simulated time since the beginning.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.state().now
    }

    /// From now on the lines of the history are kept.
    pub fn keep_lines(&self) {
        self.state().mark.lines.get_or_insert_with(Vec::new);
    }

    /// The mark of the history so far.
    #[must_use]
    pub fn mark(&self) -> Mark {
        self.state().mark.clone()
    }

    /// Adds a line to the history.
    pub fn note(&self, words: impl FnOnce() -> String) {
        let mut state = self.state();
        let words = words();
        let now = state.now;
        state.mark.note(&[nanos(now)], &words);
        if let Some(lines) = &mut state.mark.lines {
            lines.push(format!("{:>10.3} {words}", now.as_secs_f64()));
        }
    }

    /// Returns the number of a new group.
    #[must_use]
    pub fn new_group(&self) -> Group {
        self.next_id()
    }

    fn next_id(&self) -> u64 {
        let mut state = self.state();
        state.next_id += 1;
        state.next_id
    }

    /// Returns a spawner whose tasks belong to this group.
    #[must_use]
    pub fn spawner(&self, group: Group) -> Arc<dyn Spawn> {
        Arc::new(GroupSpawn { scheduler: self.clone(), group })
    }

    /// From now on, the work of a group that waits for the disk takes a random time up to this.
    pub fn set_disk_delay(&self, group: Group, longest: Duration) {
        self.state().disk_delays.insert(group, longest);
    }

    async fn wait_for_disk(&self, group: Group) {
        let Some(longest) = self.state().disk_delays.get(&group).copied() else { return };
        let at = self.now() + Duration::from_nanos(self.0.chance.below(nanos(longest)));
        SleepUntil { scheduler: self, at, timer: None }.await;
    }

    /// Ends all tasks of a group immediately, as a crash does.
    pub fn crash(&self, group: Group) {
        let ended: Vec<Task> = {
            let mut state = self.state();
            let ids: Vec<u64> = state.tasks.iter().filter(|(_, task)| task.group == group).map(|(id, _)| *id).collect();
            ids.iter().filter_map(|id| state.tasks.remove(id)).collect()
        };
        // Drop the tasks without the lock: what they own may call the scheduler when it is dropped.
        drop(ended);
    }

    /// Ends all tasks, and drops everything that they own.
    pub fn end(&self) {
        let (tasks, due) = {
            let mut state = self.state();
            (std::mem::take(&mut state.tasks), std::mem::take(&mut state.due))
        };
        drop((tasks, due));
    }

    /// Returns a clock whose wall time is this many seconds ahead of the simulated one.
    #[must_use]
    pub fn clock(&self, ahead_secs: i64) -> Arc<SimClock> {
        Arc::new(SimClock { scheduler: self.clone(), ahead_secs: AtomicI64::new(ahead_secs) })
    }

    /// Runs tasks until the simulated time is `end`.
    pub fn run_until(&self, end: Duration) {
        loop {
            self.run_ready();
            let mut state = self.state();
            let next = state.due.first_key_value().map(|((at, _), _)| *at).filter(|at| *at <= end);
            state.now = state.now.max(next.unwrap_or(end));
            let Some(at) = next else { return };
            // Waking only marks a task as ready, so it does not need this lock.
            while let Some(timer) = state.due.first_entry().filter(|timer| timer.key().0 == at) {
                timer.remove().wake();
            }
        }
    }

    /// Runs tasks for this span of simulated time.
    pub fn run_for(&self, span: Duration) {
        self.run_until(self.now() + span);
    }

    /// Runs tasks until this future is done, and returns its output. Returns `None` if it is not done within `longest`.
    ///
    /// # Panics
    /// When tasks are in an endless loop.
    pub fn complete<T: Send + 'static>(
        &self,
        longest: Duration,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = std::sync::mpsc::channel();
        let spawn = self.spawner(0);
        spawn.spawn("outside", Box::pin(async move { drop(answer.send(future.await)) }));
        let end = self.now() + longest;
        loop {
            self.run_ready();
            match answered.try_recv() {
                Ok(value) => return Some(value),
                Err(std::sync::mpsc::TryRecvError::Disconnected) => return None,
                Err(std::sync::mpsc::TryRecvError::Empty) => {}
            }
            let next = self.state().due.first_key_value().map(|((at, _), _)| *at);
            let at = next.filter(|at| *at <= end)?;
            self.run_until(at);
        }
    }

    /// Runs tasks until all of them wait.
    fn run_ready(&self) {
        for _ in 0..STEPS_AT_ONCE_MAX {
            let Some(id) = self.pick() else { return };
            self.step(id);
        }
        let state = self.state();
        let names: BTreeSet<&str> = state.tasks.values().map(|task| task.name).collect();
        panic!("tasks are in an endless loop at {:?}: {names:?}", state.now);
    }

    fn pick(&self) -> Option<u64> {
        let mut ready = self.0.ready.lock();
        if ready.is_empty() {
            return None;
        }
        let id = *ready.iter().nth(self.0.chance.place(ready.len()))?;
        ready.remove(&id);
        Some(id)
    }

    fn step(&self, id: u64) {
        let future = {
            let mut state = self.state();
            let Some(task) = state.tasks.get_mut(&id) else { return };
            let future = task.future.take();
            let now = state.now;
            state.mark.note(&[nanos(now), id], "");
            future
        };
        let Some((mut future, waker)) = future else { return };
        let done = match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut Context::from_waker(&waker)))) {
            Ok(poll) => poll.is_ready(),
            Err(payload) if panic_message(&*payload) == INJECTED_PANIC => true,
            Err(payload) => resume_unwind(payload),
        };
        let mut state = self.state();
        match state.tasks.get_mut(&id) {
            Some(task) if !done => task.future = Some((future, waker)),
            Some(_) => drop(state.tasks.remove(&id)),
            None => {}
        }
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

struct GroupSpawn {
    scheduler: Scheduler,
    group: Group,
}

impl Spawn for GroupSpawn {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let id = self.scheduler.next_id();
        let waker = Waker::from(Arc::new(TaskWaker { id, ready: Arc::clone(&self.scheduler.0.ready) }));
        let task = Task { group: self.group, name, future: Some((task, waker)) };
        self.scheduler.state().tasks.insert(id, task);
        self.scheduler.0.ready.lock().insert(id);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let (scheduler, group) = (self.scheduler.clone(), self.group);
        let delayed = async move {
            scheduler.wait_for_disk(group).await;
            work();
        };
        self.spawn("blocking", Box::pin(delayed));
    }

    /// The task waits for the disk each time it is woken.
    fn spawn_thread(&self, name: &'static str, mut task: BoxFuture<'static, ()>) -> std::io::Result<()> {
        let (scheduler, group) = (self.scheduler.clone(), self.group);
        let delayed = async move {
            while futures::poll!(&mut task).is_pending() {
                futures::pending!();
                scheduler.wait_for_disk(group).await;
            }
        };
        self.spawn(name, Box::pin(delayed));
        Ok(())
    }

    /// The wrapper panics if the scheduler changes its thread.
    fn spawn_local(&self, name: &'static str, task: LocalTask) {
        let mut task = SendWrapper::new(task());
        let task = std::future::poll_fn(move |context| task.as_mut().poll(context));
        self.spawn_thread(name, Box::pin(task)).expect("it needs no thread");
    }
}

/// A clock with the simulated time. Its wall time may be wrong.
#[derive(Debug)]
pub struct SimClock {
    scheduler: Scheduler,
    ahead_secs: AtomicI64,
}

impl SimClock {
    /// Sets by how many seconds its wall time is ahead.
    pub fn set_ahead(&self, secs: i64) {
        self.ahead_secs.store(secs, Ordering::Relaxed);
    }
}

#[async_trait]
impl Clock for SimClock {
    fn now(&self) -> Time {
        let mono = self.scheduler.now();
        let ahead = self.ahead_secs.load(Ordering::Relaxed);
        let right = begin().saturating_add(mono);
        let wall = cluster_types::Timestamp::from_unix(right.unix_secs() + ahead, right.subsec_nanos());
        Time { mono, wall }
    }

    async fn sleep_until(&self, at: Duration) {
        SleepUntil { scheduler: &self.scheduler, at, timer: None }.await;
    }
}

struct SleepUntil<'a> {
    scheduler: &'a Scheduler,
    at: Duration,
    /// The number of its timer, while that is set.
    timer: Option<u64>,
}

impl Future for SleepUntil<'_> {
    type Output = ();

    fn poll(mut self: std::pin::Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.scheduler.state();
        if state.now >= self.at {
            self.timer = None;
            return Poll::Ready(());
        }
        state.next_timer += 1;
        let timer = *self.timer.get_or_insert(state.next_timer);
        state.due.insert((self.at, timer), context.waker().clone());
        Poll::Pending
    }
}

impl Drop for SleepUntil<'_> {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            self.scheduler.state().due.remove(&(self.at, timer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_component::ports::sleep;

    /// The history of three tasks that sleep, and note each time that they wake.
    fn history(seed: u64) -> (Mark, Vec<u64>) {
        let world = Scheduler::new(seed);
        world.keep_lines();
        let said: Arc<Mutex<Vec<u64>>> = Arc::default();
        for number in 0..3_u64 {
            let (clock, said, world_too) = (world.clock(0), Arc::clone(&said), world.clone());
            let task = async move {
                for round in 0..10 {
                    sleep(&*clock, Duration::from_millis(10)).await;
                    said.lock().push(number);
                    world_too.note(|| format!("{number} in round {round}"));
                }
            };
            world.spawner(number).spawn("talker", Box::pin(task));
        }
        world.run_until(Duration::from_secs(1));
        let said = said.lock().clone();
        (world.mark(), said)
    }

    #[test]
    fn one_seed_has_one_history_and_seeds_differ() {
        assert_eq!(history(1), history(1));
        assert_ne!(history(1).1, history(2).1);
        assert_eq!(history(1).1.len(), 30);
    }

    #[test]
    fn a_crash_ends_the_tasks_of_its_group_alone() {
        let world = Scheduler::new(7);
        let ticks: Arc<Mutex<BTreeMap<u64, u64>>> = Arc::default();
        for group in [1, 2] {
            let (clock, ticks) = (world.clock(0), Arc::clone(&ticks));
            let task = async move {
                loop {
                    sleep(&*clock, Duration::from_secs(1)).await;
                    *ticks.lock().entry(group).or_default() += 1;
                }
            };
            world.spawner(group).spawn("ticker", Box::pin(task));
        }
        world.run_for(Duration::from_secs(5));
        world.crash(1);
        world.run_for(Duration::from_secs(5));

        assert_eq!(*ticks.lock(), BTreeMap::from([(1, 5), (2, 10)]));
    }

    #[test]
    fn a_future_that_never_completes_times_out() {
        let world = Scheduler::new(1);
        let clock = world.clock(3_600);
        let hour = begin().saturating_add(Duration::from_secs(3_600));
        assert_eq!(clock.now().wall, hour);
        assert_eq!(
            world.complete(Duration::from_secs(9), async move { sleep(&*clock, Duration::from_secs(5)).await }),
            Some(())
        );
        assert_eq!(world.complete(Duration::from_secs(9), std::future::pending::<()>()), None);
        assert_eq!(world.now(), Duration::from_secs(5));
    }
}
