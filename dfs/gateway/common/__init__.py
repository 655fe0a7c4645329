"""What the gateways share: their process and metrics, and the rights of a principal."""
