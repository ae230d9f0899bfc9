"""All that flame knows about its earlier releases: their spellings, and the formats they stored.

Other code knows today's form only, and passes what it reads through a function of this package.
CONTRIBUTING.md says what is promised, and how to change a stored field.
"""
