"""`flame worker`: hosts clients of one run that was started on another host.

It waits for the run's invitation, checks that code and data are the same, and fetches the initial
weights unless it has them. It works until the run ends, until Ctrl-C, or until it gets no message
for `ready_wait_s`.

Its files are written to the run's directory in `runs/`, and sent to the launcher at the end.
"""

import os
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from shutil import copytree
from time import monotonic
from typing import Any

from flame.config.condition import Condition
from flame.config.experiments import condition_of
from flame.config.world import World
from flame.core.device_profile import Profile
from flame.core.effects import Stop
from flame.core.time import seconds
from flame.errors import ConfigError, reading_runs
from flame.folders import weights_file
from flame.launch.folder.stop_requests import on_signals
from flame.launch.preflight.placement import Seat
from flame.real.checkpoint_rewind import rewind
from flame.real.client_state_store import Memories
from flame.real.control_messages import Finish
from flame.real.processes.broker_connection import BrokerAddress, BrokerConnection, parse_broker
from flame.real.processes.client_host import ProcessSpec, serve
from flame.real.processes.initial_weights import download, fetch
from flame.real.processes.record_collection import send_records
from flame.real.processes.worker_code import choose_code
from flame.real.transport.invitations import BadInvitation, Invitation
from flame.real.transport.packet_seals import KEY, Unsealed, read_key, unseal
from flame.real.transport.topics import Topics
from flame.real.worker_side import REPLACED
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.prefix_cache import fill_cache
from flame.runtime.compute.task_setting import device_for
from flame.runtime.storage.run_files import presence, write_condition
from flame.store.files.counted_work import work_from_text, write_work
from flame.store.files.worker_reads import write_reads
from flame.store.rundir import RunDir
from flame.system.flame_source import code_digest
from flame.tasks.device import list_devices
from flame.telemetry.checksums import write_checksums_of
from flame.user_code.code_copy import running
from flame.user_code.inputs.changed_inputs import count_inputs
from flame.user_code.inputs.recorder import InputRecorder, current_recorder, recording

LISTED = 8
"""The most clients that a worker names."""


@dataclass(frozen=True, slots=True)
class Host:
    """What the owner of a worker has chosen.

    allowed: the user's classes that a run may import here, as `module:Name`, or whole modules.
    trusts_code: whether to run the run's copy of the user's code where this host's differs.
    device: where torch computes; None for the run's setting.
    """

    broker: str
    user: str | None = None
    ca: str | None = None
    allowed: tuple[str, ...] = ()
    trusts_code: bool = False
    device: str | None = None
    wait_s: float = 120.0
    runs: Path = Path("runs")

    @property
    def reaching(self) -> dict[str, str | None]:
        """The fields of a run's `World` that differ from host to host."""
        return {"broker": self.broker, "broker_user": self.user, "broker_ca": self.ca}


class NotInvited(ConfigError):
    """No invitation has come in time."""


def join(host: Host, run: str, name: str, key: bytes, say: Callable[[str], None]) -> Stop:
    """Join a run as the worker `name`, and work until it ends. Raises ConfigError if it can't."""
    broker = parse_broker(host.broker, host.user, host.ca)
    invited = partial(_await_invitation, broker, Topics(run, host.user), name, key, host.wait_s)
    invitation = invited()
    if invitation.code != code_digest():
        raise ConfigError(
            f"`{run}` runs flame {invitation.code}, but this is {code_digest()}",
            "install the same version on both hosts",
        )
    try:
        unloaded = Condition.stored(invitation.condition)
        classes, world = unloaded.external, World.model_validate(invitation.world | host.reaching)
    except ValueError as error:
        raise _invalid(run, error) from None
    spec = ProcessSpec(
        host.runs / run, unloaded, world, *broker[:2], 0, code_digest(), {}, {name: key}
    )
    if name not in spec.slots():
        raise _invalid(run, ValueError(f"it has no clients for `{name}`"))
    fetch_code = partial(download, spec, name, "code") if host.trusts_code else None
    code = choose_code(run, classes, invitation.modules, host.allowed, fetch_code)
    if code.sources:
        say(f"running the launcher's copy of {', '.join(code.digests)}")
    with running(code):
        condition = condition_of(invitation.condition)
        device = _choose_device(condition, host.device or world.device, world.names.index(name))
        spec = replace(spec, condition=condition, seats={name: Seat(device)})
        with recording(InputRecorder()) if classes else nullcontext():
            return _work(spec, name, invitation, invited, say)


def hand_in(host: Host, run: str, name: str, key: bytes, say: Callable[[str], None]) -> Stop:
    """Send the records of a run that has ended while this worker was away. Raises ConfigError."""
    broker = parse_broker(host.broker, host.user, host.ca)
    with reading_runs(
        "start the worker where it was before", prefix=f"the records of `{run}` aren't here: "
    ):
        stored = RunDir(host.runs / run)
        condition, world = stored.condition, stored.world.model_copy(update=host.reaching)
    spec = ProcessSpec(
        stored.path, condition, world, *broker[:2], 0, code_digest(), {}, {name: key}
    )
    return _leave(spec, name, Stop("COMPLETED", f"`{run}` has ended without this worker"), say)


def _choose_device(condition: Condition, asked: str, number: int) -> str:
    """Workers take several devices in turn, also those that join."""
    devices = list_devices(device_for(condition, asked))
    return devices[number % len(devices)]


def _work(
    spec: ProcessSpec,
    name: str,
    invitation: Invitation,
    invited: Callable[[], Invitation],
    say: Callable[[str], None],
) -> Stop:
    """invited: waits for the next invitation."""
    condition, path, run, nodes = spec.condition, spec.run, spec.run.name, spec.slots()[name]
    learner = _open_learner(spec, invitation, name, say)
    if condition.start_from is not None or condition.hardware:
        spec = replace(spec, fingerprints=invitation.fingerprints)
    if not (path / "condition.json").exists():
        write_condition(path, condition, spec.world)
        _take_over_memory(path, invitation.extends)
        if learner.facts.work is not None:
            write_work(path, learner.facts.work)
    life = _next_life(path, name, invitation)
    if life and condition.remembers and not Memories(path).has(nodes):
        raise ConfigError(
            f"`{name}` of `{run}` was on another host, which has the memory of its clients"
            f" (`method: {condition.method.type}`)",
            f"join from that host, or copy its `{path / 'memory'}` here",
        )
    clients = ", ".join(nodes) if len(nodes) <= LISTED else f"{len(nodes)} clients"
    say(f"joined `{run}` as {name}, life {life}, on {spec.seat(name).device}: {clients}")
    while (stop := _serve(spec, invitation, name, life, learner)).verdict == REPLACED:
        invitation = invited()
        life = _next_life(path, name, invitation)
        say(f"{stop.reason}; joined it again, life {life}")
    return _leave(spec, name, stop, say)


def _take_over_memory(path: Path, shorter: str | None) -> None:
    """An extended run has a new folder, but its clients go on with their memory."""
    if shorter is not None and (memory := path.with_name(shorter) / "memory").is_dir():
        copytree(memory, path / "memory", dirs_exist_ok=True)


def _open_learner(
    spec: ProcessSpec, invitation: Invitation, name: str, say: Callable[[str], None]
) -> Learner:
    """Return a learner with the run's initial weights. Raises ConfigError if its data differ."""
    condition, world = spec.condition, spec.world
    if condition.start_from is not None and not weights_file(condition.start_from).is_file():
        condition = condition.model_copy(update={"start_from": None})
    device, nodes = spec.seat(name).device, spec.slots()[name]
    learner = open_learner(
        condition,
        prefix_cache=world.prefix_cache,
        device=device,
        hosted=nodes,
        matmul_precision=world.matmul_precision,
    )
    for note in learner.fallbacks:  # the launcher knows only those of its own host
        say(note)
    learner.use_work(work_from_text(invitation.work) if invitation.work else None)
    mine = presence(name, "", Profile(name, 0), learner.facts, code_digest())
    if mine.data != invitation.data:
        raise ConfigError(
            f"`{spec.run.name}` can't be joined: its data digest is {invitation.data}, but here it"
            f" is {mine.data}",
            "prepare the same data and model on both hosts: `flame data prepare`; data or frozen"
            " weights that a task computes may differ on another processor, so use files",
        )
    if mine.init != invitation.init:
        learner.start_from(fetch(spec, name, invitation.init, learner.facts.init))
    fill_cache(learner)
    return learner


def _leave(spec: ProcessSpec, name: str, stop: Stop, say: Callable[[str], None]) -> Stop:
    """Hand over the records if the run has ended."""
    write_checksums_of(name, spec.run)
    if stop.verdict == "COMPLETED" and (why := send_records(spec, name)) is not None:
        say(f"the records weren't sent ({why}); they are in `{spec.run}`")
    say(f"{stop.verdict}: {stop.reason}")
    return stop


def _next_life(path: Path, name: str, invitation: Invitation) -> int:
    """Return the number of the next incarnation. Cuts the files back to where the run continues."""
    if invitation.place is not None:
        rewind(path, *invitation.place)
    life = invitation.life
    while (path / "telemetry" / f"{name}-{life}.jsonl").exists():
        life += 1
    return life


def _serve(spec: ProcessSpec, invitation: Invitation, name: str, life: int, learner: Any) -> Stop:
    spec, nodes = replace(spec, lives=invitation.lives), spec.slots()[name]
    mailbox: SimpleQueue[Any] = SimpleQueue()
    patience = seconds(spec.condition.limits.ready_wait_s)
    if recorder := current_recorder():
        write_reads(spec.run, name, life, None)
    with on_signals(lambda signal: mailbox.put(Finish())):
        stop = serve(spec, name, life, nodes, learner, mailbox, lambda report: None, patience)
    if recorder:  # data that the launcher has too were compared when this worker joined
        has_own_data = len(learner.at_hand) < spec.condition.clients
        write_reads(spec.run, name, life, count_inputs(recorder, with_data=has_own_data))
    return stop


def key_of_one_run() -> tuple[str, bytes]:
    """Return the worker's name and key from the environment."""
    try:
        name, key = read_key(os.environ.get(KEY, ""))
    except ValueError as error:
        raise ConfigError(
            f"the environment variable {KEY} has no key of a worker for one run: {error}",
            "use the whole command that `flame run --remote` prints, or leave out `--run` for a key"
            " of `flame workers add`",
        ) from None
    return name, key


def _await_invitation(
    broker: BrokerAddress, topics: Topics, worker: str, key: bytes, wait_s: float
) -> Invitation:
    """Wait until the run invites this worker. Raises ConfigError after `wait_s`."""
    topic, until, refused = topics.of("invite", worker), monotonic() + wait_s, ""
    with BrokerConnection(broker, topics, [topic], wait_s) as line:
        while mail := line.hear(until - monotonic()):
            try:
                if mail.payload:
                    return Invitation.from_bytes(bytes(unseal(mail.payload, key, topic)))
            except Unsealed:
                refused = f"; an invitation was refused, as it has another key than {KEY}"
            except BadInvitation as error:
                raise _invalid(topics.run, error) from None
    raise NotInvited(
        f"the run `{topics.run}` didn't invite `{worker}` within {wait_s:g} s{refused}",
        "use the command that `flame run --remote` prints; one worker can't join twice",
    )


def _invalid(run: str, error: Exception) -> ConfigError:
    return ConfigError(
        f"the invitation to `{run}` is invalid: {str(error).splitlines()[0]}",
        "install the same version on both hosts",
    )
