"""What the settings of a condition mean for each client: speed, link, absences."""
