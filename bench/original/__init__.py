"""The measurements of docs/original.md and docs/fluxtune.md. Most need AG News."""
