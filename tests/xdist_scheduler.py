"""xdist's `loadgroup`, except that the last worker takes groups only when nothing else is left."""

from xdist.scheduler import LoadGroupScheduling


class Scheduler(LoadGroupScheduling):
    """It overrides private methods of the pinned xdist."""

    def _assign_work_unit(self, node) -> None:
        if node is self.nodes[-1]:
            ungrouped = (scope for scope, tests in self.workqueue.items() if scope in tests)
            if scope := next(ungrouped, None):
                self.workqueue.move_to_end(scope, last=False)
        super()._assign_work_unit(node)

    def _reschedule(self, node) -> None:
        """Forget finished work, which xdist would count again after each test."""
        units = self.assigned_work.get(node, {})
        for scope in [scope for scope, tests in units.items() if all(tests.values())]:
            del units[scope]
        super()._reschedule(node)
