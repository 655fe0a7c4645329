"""What both gateways use: `process`, `metrics`, `election`, `rights`, `ancestors`, `history`."""
