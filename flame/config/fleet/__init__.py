"""The modelled clients: their devices, links, data, availability and faults."""
