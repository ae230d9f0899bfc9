"""The measurements of studies/original and studies/agnews. Most need AG News."""
