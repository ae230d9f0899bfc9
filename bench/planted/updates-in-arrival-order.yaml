about: The real server takes updates as they arrive, and not in the order of their virtual times.
world: real
wait: true
edits:
  - file: flame/roles/server_parts.py
    old: "Inbox(condition.commit_order)"
    new: "Inbox('arrival')"
cause: [commit_order]
