"""The user's code that a condition runs: found, digested, copied, and run from that copy.

modules    finds the user's modules that a plug-in imports, and digests them
importing  imports modules from a copy, and again when their file was edited
cells      digests and copies what is defined in a notebook or a script
arrays     keeps their large arrays, once for all runs
values     takes the values that a script has set in modules to other processes
secrets    withholds keys and passwords from what is stored
uncopied   names the modules that a run uses without a copy
code       all code of a condition, and running it
stored     its copy in a run's folder, and whether the user trusts it
"""
