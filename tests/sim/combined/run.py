"""One seed of the combined simulation: an operator takes random steps on several clusters, and one oracle checks them
all."""

import asyncio

from raylog.model.errors import RaylogError
from tests.sim.combined import steps
from tests.sim.combined.environment import Environment, Violation
from tests.sim.combined.estate import Estate
from tests.sim.combined.expiry import check_retention
from tests.sim.combined.faults import SiteNemesis
from tests.sim.combined.features import Feature
from tests.sim.combined.plan import Plan
from tests.sim.combined.site import Site
from tests.sim.combined.topics import check_collected
from tests.sim.loop import Deadlock, Process, forgotten
from tests.sim.network import simulated_sockets
from tests.sim.run import Report, logging_to
from tests.sim.subscribers.polls import checked_polls

COMBINED = "combined"
"""The prefix of its seeds, as in ``make sim SEED=combined/17``."""
_STEP_S_MAX = 600.0


def simulate_combined(seed: str) -> Report:
    """Run ``combined/NUMBER``, or ``combined/SCRIPT/NUMBER``."""
    plan = Plan.of(seed)
    with forgotten():
        return _execute(Environment(seed, plan.features), plan)


def _execute(env: Environment, plan: Plan) -> Report:
    began_s, broken = env.now_s, []
    with logging_to(env.trace), env.places.mounted(), simulated_sockets(), checked_polls(env.seed, env.trace):
        try:
            env.loop.run_until_complete(Process(env.loop, "operator", "clients").run(_operate(Estate(env), plan)))
        except Violation as violation:
            broken.append(str(violation))
        except (Deadlock, AssertionError, RaylogError) as error:
            broken.append(f"the run broke off: {error!r}")
        finally:
            seconds = env.now_s - began_s
            env.loop.end()
    crashes = [
        f"{name}: {failure}"
        for name, deployment in env.deployments
        for failure in (*deployment.failures, *deployment.validate())
    ]
    anomalies = list(dict.fromkeys((*env.loop.errors, *env.trace.errors, *crashes, *env.history.oddities, *broken)))
    return Report(
        seed=env.seed,
        anomalies=anomalies,
        trace=env.trace,
        digest=env.trace.digest(),
        history=env.history,
        seconds=seconds,
    )


async def _operate(estate: Estate, plan: Plan) -> None:
    env = estate.env
    env.trace.event("features", env.features)
    async with env.within(_STEP_S_MAX, "the first cluster does not start"):
        await estate.found(env.new_bucket())
    for step in plan.steps:
        if (site := plan.choose_site(estate, step)) is None:
            continue
        async with env.within(_STEP_S_MAX, f"{step.name} on {site} does not finish"):
            await _take(estate, step, site)
    await asyncio.sleep(env.rng.uniform(1.0, 4.0))
    for site in reversed(estate.sites):
        async with env.within(_STEP_S_MAX, f"the final check of {site} does not finish"):
            await _check_and_stop(site)


async def _take(estate: Estate, step: steps.Step, site: Site) -> None:
    """Take a step while every running cluster has clients, and perhaps faults."""
    env = estate.env
    await site.serve()
    has_faults = Feature.FAULTS in env.features and env.chance(0.6)
    for running in estate.sites:
        if running.deployment is not None:
            running.start_clients()
            SiteNemesis(running, has_faults=has_faults)
    await asyncio.sleep(env.rng.uniform(0.5, 6.0))
    env.trace.event("step", f"{step.name} {site}")
    if Feature.ABANDONED_COMMANDS in env.features and step.abandon is not None:
        await step.abandon(estate, site)
    await step.take(estate, site)
    env.heal()


async def _check_and_stop(site: Site) -> None:
    env = site.env
    await site.audit()
    await check_collected(site)
    await check_retention(site)
    await site.stop(in_order=True)
    await env.check_whole(site.bucket, str(site))
