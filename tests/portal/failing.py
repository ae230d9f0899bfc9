"""An algorithm that crashes after three rounds."""

import flame


class Failing(flame.Algorithm):
    def send(self, server, client):
        if server.version == 3:
            raise ValueError("no such plan")
        return flame.Message(server.weights)
