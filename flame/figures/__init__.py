"""Draws figures for papers from the telemetry of finished runs. The same runs give the same bytes.

Values come from `flame.analysis`. A new kind of figure is a file in `families/` and a line in its
`__init__`.
"""
