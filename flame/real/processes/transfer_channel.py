"""A connection for what travels before and after a run (`flame.real.file_transfer`)."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from time import monotonic

from flame.real.file_transfer import CopyReceiver, CopySender
from flame.real.processes.broker_connection import BrokerAddress, BrokerConnection
from flame.real.processes.client_host import ProcessSpec
from flame.real.transport.packet_seals import Unsealed, seal, unseal
from flame.real.transport.topics import Kind, Topics

POLL_S, CONNECT_S = 0.25, 30.0


class Channel(BrokerConnection):
    """Sealed packets. hears: the topics of answers, then those that only show a sign of life."""

    def __init__(
        self, spec: ProcessSpec, says: Kind, hears: list[Kind], workers: Sequence[str]
    ) -> None:
        broker = BrokerAddress(spec.host, spec.port, spec.access)
        self._spec, self._topics = spec, Topics(spec.run.name, broker.access.user)
        self._says, self._answers, self._heard = says, hears[0], monotonic()
        self._places = {self._topics.of(kind, w): (kind, w) for kind in hears for w in workers}
        super().__init__(broker, self._topics, [*self._places], CONNECT_S)

    @property
    def silent_s(self) -> float:
        return monotonic() - self._heard

    def serve(self, source: CopySender) -> str | None:
        """Answer the next request, if one comes soon. Returns who has asked."""
        worker, packet = self._poll()
        if worker is not None:
            self._send_to(worker, source.answer(packet))
        return worker

    def fetch(
        self,
        copies: Mapping[str, CopyReceiver],
        patience_s: float,
        look: Callable[[list[str]], None],
    ) -> dict[str, str]:
        """Carry out the copy of each worker. Returns why some failed. look: is told who is left."""
        failed, grace_s = dict[str, str](), self._spec.condition.limits.grace_s
        while left := [w for w, copy in copies.items() if not copy.is_done and w not in failed]:
            look(left)
            if self.silent_s > patience_s:
                return failed | dict.fromkeys(left, f"nothing has come for {patience_s:g} s")
            for waiting in left:
                self._send_to(waiting, copies[waiting].overdue(monotonic(), grace_s))
            worker, packet = self._poll()
            try:
                if worker is not None and worker in left:
                    self._send_to(worker, copies[worker].take(packet, monotonic()))
            except ValueError as error:
                failed[str(worker)] = str(error).splitlines()[0]
        return failed

    def _send_to(self, worker: str, packets: Sequence[bytes]) -> None:
        topic, key = self._topics.of(self._says, worker), self._spec.keys[worker]
        self.publish(topic, [seal(packet, key, topic) for packet in packets])

    def _poll(self) -> tuple[str | None, bytes]:
        with suppress(Unsealed):
            if (mail := self.hear(POLL_S)) is not None and mail.topic in self._places:
                kind, worker = self._places[mail.topic]
                packet = unseal(mail.payload, self._spec.keys[worker], mail.topic)
                self._heard = monotonic()
                if kind == self._answers:
                    return worker, bytes(packet)
        return None, b""
