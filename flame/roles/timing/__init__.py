"""When each part of an assignment happens, and what it costs."""
