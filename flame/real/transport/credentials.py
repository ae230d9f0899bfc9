"""Credentials for a broker: user name, password, and the certificate authority.

The password comes from the environment and is never written to a file. The topics of a user begin
with the user's name (`real.transport.topics`), so a broker can separate users with one line in
its access list.
"""

import os
import ssl
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import sha512
from typing import Self

from paho.mqtt.client import Client

from flame.config.world import World
from flame.errors import ConfigError

PASSWORD = "FLAME_BROKER_PASSWORD"
SALT = bytes(12)
OWN_USER = "flame"
"""The name at a run's own broker. That has no other user, so topics don't need it."""


@dataclass(frozen=True, slots=True)
class Access:
    """Credentials for a broker.

    user: None if the broker needs none, or if it is the run's own.
    ca: PEM file with certificates; None for an unencrypted connection.
    """

    user: str | None = None
    password: str | None = field(default=None, repr=False)
    ca: str | None = None

    @classmethod
    def of(cls, world: World, environment: Mapping[str, str] = os.environ) -> Self:
        """Return the credentials for a world. The password comes from the environment.

        Raises ConfigError if the password is missing or the certificate file is invalid.
        """
        password = environment.get(PASSWORD) if world.broker_user else None
        if world.broker_user and password is None:
            raise ConfigError(
                f"the broker password of `{world.broker_user}` is missing",
                f"set the environment variable {PASSWORD}",
            )
        access = cls(world.broker_user, password, world.broker_ca)
        access.context()
        return access

    def password_hash(self) -> str:
        """Return what a run's own broker checks, as mosquitto writes it. The password is random."""
        digest = sha512(str(self.password).encode() + SALT).digest()
        return f"$6${b64encode(SALT).decode()}${b64encode(digest).decode()}"

    def context(self) -> ssl.SSLContext | None:
        """Return the TLS context; None for an unencrypted connection.

        Raises ConfigError if the certificate file is invalid.
        """
        if self.ca is None:
            return None
        try:
            return ssl.create_default_context(cafile=self.ca)
        except (OSError, ssl.SSLError) as error:
            raise ConfigError(
                f"`{self.ca}` can't be used as the broker's certificate authority: {error}",
                "use its certificate in PEM format",
            ) from None

    def give_to(self, client: Client) -> None:
        if self.password is not None:
            client.username_pw_set(self.user or OWN_USER, self.password)
        if self.ca is not None:
            client.tls_set_context(self.context())


ANONYMOUS = Access()
