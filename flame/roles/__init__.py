"""The server and the client as state machines, and the state that the server keeps."""
