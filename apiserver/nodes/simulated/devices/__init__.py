"""The DRA devices of simulated nodes, and the drivers that publish the devices and report their status."""
