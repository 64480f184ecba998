"""What several built-in plugins share: counts of pods by topology domain, and the listers of volumes."""
